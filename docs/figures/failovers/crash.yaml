# configs/lab/README.md describes every key.
description: A master is killed, and stays away until it has been replaced.
init: true
dataset: {keys: 1000000}
# After a split vote, the Sentinels of Redis and Valkey wait for a minute.
recovery-ms: 90000
duration-ms: 2000
faults:
  - {do: kill, target: master, at-ms: 500, jitter-ms: 1000, for-ms: 500, until-served: true}
