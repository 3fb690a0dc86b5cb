# README.md in this folder describes every key.
description: The disk with a master's append-only file is full for a while.
node-config:
  - appendonly yes
load:
  value-bytes: 256
faults:
  - {do: disk-full, target: master, at-ms: 1500, for-ms: 3000}
