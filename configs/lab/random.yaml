# README.md in this folder describes every key.
description: Partitions, kills and hangs come at random and overlap.
duration-ms: 7000
# A node that is killed keeps all that it acknowledged.
memory-disks: true
node-config:
  - appendonly yes
  - appendfsync always
sentinel:
  sentinel-config:
    - sentinel failover-timeout mymaster 2000
  clients:
    - {kind: sentinel, count: 3}
    - {kind: sentinel, count: 1, cut-off: true}
cluster:
  clients:
    - {kind: cluster, count: 3}
    - {kind: cluster, count: 1, cut-off: true}
load:
  rate: 300
  keys: 100
  read-percent: 30
random:
  do: [partition, kill, hang]
  every-ms: [500, 2000]
  for-ms: [300, 3000]
