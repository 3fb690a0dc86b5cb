# README.md in this folder describes every key.
description: Of five hosts, the master and a replica are cut off for 30 s, with two of five clients.
modes: [sentinel]
duration-ms: 35000
sentinel:
  replicas: 4
  sentinels: 5
  clients:
    - {kind: sentinel, count: 3}
    - {kind: sentinel, count: 2, cut-off: true}
load:
  rate: 100
faults:
  - {do: partition, target: [master, replica], at-ms: 2000, for-ms: 30000}
