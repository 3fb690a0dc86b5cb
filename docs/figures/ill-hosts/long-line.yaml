# configs/lab/README.md describes every key.
description: For ten minutes, round trips take 80 ms, and the master is often busy or stopped.
init: true
dataset: {keys: 1000000}
round-trip-ms: 80
load: {rate: 100, timeout-ms: 1000}
idle-ms: 0
duration-ms: 12000
repeat: 50
faults:
  - {do: slow-script, target: master, at-ms: 500, jitter-ms: 300, for-ms: 2000}
  - {do: hang, target: master, at-ms: 4500, jitter-ms: 300, for-ms: 2000}
  - {do: pause-host, target: master, at-ms: 9000, jitter-ms: 300, for-ms: 100}
