# configs/lab/README.md describes every key.
description: For ten minutes, a host is cut off every few seconds, and half of the time it is the master's.
init: true
dataset: {keys: 1000000}
load: {rate: 100}
idle-ms: 0
duration-ms: 600000
random:
  do: partition
  every-ms: [2000, 4000]
  for-ms: [400, 1000]
