# README.md in this folder describes every key.
description: All programs on a master's host die, its Sentinel too.
faults:
  - {do: kill-host, target: master, at-ms: 1500, for-ms: 3500}
