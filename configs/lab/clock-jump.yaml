# README.md in this folder describes every key.
description: The clock of a master's host jumps a minute ahead, and later back.
faults:
  - {do: clock-jump, target: master, at-ms: 1500, for-ms: 3000, by-ms: 60000}
