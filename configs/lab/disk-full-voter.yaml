# README.md in this folder describes every key.
description: The disk of a host that only votes for a shard is full; then that shard's master is killed.
init: true
duration-ms: 23000
load:
  value-bytes: 256
faults:
  - {do: disk-full, target: voter, at-ms: 1500, for-ms: 20000}
  - {do: kill, target: master, at-ms: 11500, for-ms: 10000}
