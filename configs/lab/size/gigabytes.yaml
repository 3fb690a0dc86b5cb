# README.md in the folder above describes every key.
description: A master with ten million keys that expire is cut off, on slow disks.
init: true
dataset: {keys: 10000000, expire-ms: [60000, 7200000]}
slow-disks: {sync-ms: 10, mb-per-s: 150}
duration-ms: 20000
recovery-ms: 600000
load: {rate: 2000, keys: 100000}
faults:
  - {do: partition, target: master, at-ms: 5000, for-ms: 8000}
