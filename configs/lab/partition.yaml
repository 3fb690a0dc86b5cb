# README.md in this folder describes every key.
description: A master's host is cut off, together with a quarter of the clients.
sentinel:
  clients:
    - {kind: sentinel, count: 3}
    - {kind: sentinel, count: 1, cut-off: true}
cluster:
  clients:
    - {kind: cluster, count: 3}
    - {kind: cluster, count: 1, cut-off: true}
faults:
  - {do: partition, target: master, at-ms: 1500, for-ms: 3500}
