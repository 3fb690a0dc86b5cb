# configs/lab/README.md describes every key.
description: Partitions, kills and hangs come at random, overlap, and mostly outlast the failover timeout.
init: true
dataset: {keys: 1000000}
idle-ms: 0
duration-ms: 21000
cluster:
  clients:
    - {kind: cluster, count: 3}
    - {kind: cluster, count: 1, cut-off: true}
random:
  do: [partition, kill, hang]
  every-ms: [2000, 6000]
  for-ms: [2000, 9000]
