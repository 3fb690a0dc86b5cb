# README.md in this folder describes every key.
description: Amid 5% packet loss, the master runs a long command, is stopped, pauses and is cut off, each too briefly for a failover.
down-after-ms: 3000
duration-ms: 12000
faults:
  - {do: lose-packets, target: all, at-ms: 0, for-ms: 12000}
  - {do: slow-command, target: master, at-ms: 500, jitter-ms: 300, for-ms: 2000}
  - {do: hang, target: master, at-ms: 4500, jitter-ms: 300, for-ms: 2000}
  - {do: pause-host, target: master, at-ms: 8500, jitter-ms: 300, for-ms: 100}
  - {do: partition, target: master, at-ms: 10500, jitter-ms: 300, for-ms: 100}
