# README.md in the folder above describes every key.
description: The master of 5,000 clients is killed. Each of them writes once a second.
init: true
modes: [sentinel]
idle-ms: 0
duration-ms: 40000
sentinel:
  clients: [{kind: sentinel, count: 5000}]
load: {pace-ms: 1000, read-percent: 0, keys: 100000, timeout-ms: 10000}
faults:
  - {do: kill, target: master, at-ms: 20000, for-ms: 15000}
