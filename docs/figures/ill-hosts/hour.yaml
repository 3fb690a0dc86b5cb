# configs/lab/README.md describes every key.
description: For an hour, amid 5% packet loss, hosts live but look ill.
init: true
dataset: {keys: 1000000}
load: {rate: 100}
idle-ms: 0
duration-ms: 24000
repeat: 150
faults:
  - {do: lose-packets, target: all, at-ms: 0, for-ms: 24000}
  - {do: slow-command, target: master, at-ms: 500, jitter-ms: 300, for-ms: 2000}
  - {do: slow-script, target: master, at-ms: 4000, jitter-ms: 300, for-ms: 2000}
  - {do: hang, target: master, at-ms: 7500, jitter-ms: 300, for-ms: 2000}
  - {do: pause-host, target: master, at-ms: 11000, jitter-ms: 300, for-ms: 100}
  - {do: pause-host, target: any, at-ms: 12000, jitter-ms: 300, for-ms: 100}
  - {do: throttle, target: master, at-ms: 13000, jitter-ms: 300, for-ms: 1500}
  - {do: pause-host, target: all, at-ms: 15500, jitter-ms: 300, for-ms: 1500}
  - {do: hang, target: replica, at-ms: 19000, jitter-ms: 300, for-ms: 2000}
