# README.md in this folder describes every key.
description: Any number of nodes and Sentinels are killed at once, five times over.
init: true
duration-ms: 3000
repeat: 5
faults:
  - {do: kill-some, target: all, at-ms: 1000, for-ms: 1000}
