# README.md in this folder describes every key.
description: The master's host loses its cable to the clients of the virtual IP, while the members still reach each other.
init: true
modes: [sentinel]
duration-ms: 12000
sentinel:
  clients: [{kind: virtual-address, count: 4}]
faults:
  - {do: unplug-clients, target: master, at-ms: 1500, for-ms: 9000}
