# README.md in this folder describes every key.
description: A master's host is cut off with a quarter of the clients, and Redoubt waits for one replica.
modes: [sentinel]
sentinel:
  redoubt-config:
    - target-sync-replicas 1
  clients:
    - {kind: sentinel, count: 3}
    - {kind: sentinel, count: 1, cut-off: true}
faults:
  - {do: partition, target: master, at-ms: 1500, for-ms: 3500}
