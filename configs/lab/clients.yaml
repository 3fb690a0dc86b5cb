# README.md in this folder describes every key.
description: A master is killed under every kind of client, with a virtual address under Sentinels.
sentinel:
  clients:
    - {kind: sentinel, count: 2}
    - {kind: virtual-address, count: 2}
    - {kind: plain, count: 2}
cluster:
  clients:
    - {kind: cluster, count: 4}
    - {kind: plain, count: 2}
faults:
  - {do: kill, target: master, at-ms: 1500, for-ms: 3500}
