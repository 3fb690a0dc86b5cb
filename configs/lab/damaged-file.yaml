# README.md in this folder describes every key.
description: The master's host returns with a flipped bit in an append-only file; then the next master is killed.
init: true
duration-ms: 14000
load:
  value-bytes: 256
faults:
  - {do: damage, target: master, file: .incr.aof, how: flip-bit, at-ms: 2000, for-ms: 1000}
  - {do: kill, target: master, at-ms: 10000, for-ms: 2000}
