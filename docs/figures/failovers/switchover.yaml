# configs/lab/README.md describes every key.
description: An operator replaces a master, in the safest way that the server has.
init: true
dataset: {keys: 1000000}
# After a split vote, the Sentinels of Redis and Valkey wait for a minute.
recovery-ms: 90000
idle-ms: 0
duration-ms: 3000
faults:
  - {do: hand-over, target: master, at-ms: 500, jitter-ms: 1000, for-ms: 500, until-served: true}
