# configs/lab/README.md describes every key.
description: A replica of the in-sync set hangs.
init: true
dataset: {keys: 1000000}
idle-ms: 0
duration-ms: 4500
faults:
  - {do: hang, target: sync-replica, at-ms: 500, jitter-ms: 1000, for-ms: 2500}
