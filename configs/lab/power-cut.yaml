# README.md in this folder describes every key.
description: All hosts go down, and return with their files, their names and new addresses.
target-sync-replicas: 0
host-names: true
recovery-ms: 15000
node-config:
  - appendonly yes
faults:
  - {do: power-cut, target: all, at-ms: 1500, for-ms: 1000}
