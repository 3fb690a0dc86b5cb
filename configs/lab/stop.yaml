# README.md in this folder describes every key.
description: A master is stopped with SIGTERM and hands nothing over.
faults:
  - {do: stop, target: master, at-ms: 1500, for-ms: 3500}
