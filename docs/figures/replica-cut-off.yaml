# configs/lab/README.md describes every key.
description: The host of the in-sync replica is cut off.
init: true
dataset: {keys: 1000000}
idle-ms: 0
duration-ms: 3000
faults:
  - {do: partition, target: sync-replica, at-ms: 500, jitter-ms: 1000, for-ms: 1500}
