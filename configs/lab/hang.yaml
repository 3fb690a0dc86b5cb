# README.md in this folder describes every key.
description: A master hangs with its connections open, and then goes on.
faults:
  - {do: hang, target: master, at-ms: 1500, for-ms: 3500}
