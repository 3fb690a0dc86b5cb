# README.md in this folder describes every key.
description: The agent that holds the virtual IP is killed, while its node goes on.
init: true
modes: [sentinel]
duration-ms: 12000
sentinel:
  clients: [{kind: virtual-address, count: 4}]
faults:
  - {do: kill-agent, target: master, at-ms: 1500, for-ms: 9000}
