# configs/lab/README.md describes every key.
description: Partitions, kills and hangs come at random, overlap, and mostly outlast the failover timeout.
init: true
dataset: {keys: 1000000}
# After a split vote, the Sentinels of Redis and Valkey wait for a minute.
recovery-ms: 90000
idle-ms: 0
duration-ms: 21000
# The safeguard of Redis and Valkey, with a lag below the failover timeout. Redoubt keeps the defaults.
node-config: [min-replicas-to-write 1, min-replicas-max-lag 2]
sentinel:
  redoubt-config: [min-replicas-to-write 0, min-replicas-max-lag 10]
  clients:
    - {kind: sentinel, count: 3}
    - {kind: sentinel, count: 1, cut-off: true}
random:
  do: [partition, kill, hang]
  every-ms: [2000, 6000]
  for-ms: [2000, 9000]
