# README.md in this folder describes every key.
description: A firewall drops what other hosts send to a master's cluster bus, or to the Sentinel on its host.
init: true
duration-ms: 18000
faults:
  - {do: block-port, port: votes, target: master, at-ms: 1500, for-ms: 15000}
