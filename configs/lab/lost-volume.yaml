# README.md in this folder describes every key.
description: A master dies, and returns at once without its files.
recovery-ms: 15000
node-config:
  - appendonly yes
faults:
  - {do: lose-volume, target: master, at-ms: 1500, for-ms: 0}
