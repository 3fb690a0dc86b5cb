# README.md in this folder describes every key.
description: A firewall drops what other hosts send to a master's port, while the votes still pass.
init: true
duration-ms: 18000
faults:
  - {do: block-port, target: master, at-ms: 1500, for-ms: 15000}
