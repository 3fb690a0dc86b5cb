# README.md in this folder describes every key.
description: A master is killed, and started again without its data.
faults:
  - {do: kill, target: master, at-ms: 1500, for-ms: 3500}
