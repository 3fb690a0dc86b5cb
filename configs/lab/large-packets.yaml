# README.md in this folder describes every key.
description: Large packets between a master's host and the other servers are lost, while pings pass.
init: true
duration-ms: 18000
load:
  rate: 200
  value-bytes: [100, 4000]
faults:
  - {do: lose-large-packets, target: master, at-ms: 1500, for-ms: 15000}
