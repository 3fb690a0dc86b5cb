# README.md in this folder describes every key.
description: Five hosts stand in three zones, and the master's zone is lost.
init: true
# The lone host of the third zone has no node of each shard, so `init` demands a choice.
init-options: [--min-sync-zones 1]
duration-ms: 18000
zones: 3
sentinel:
  replicas: 4
  sentinels: 5
cluster:
  masters: 5
  replicas: 2
faults:
  - {do: partition, target: zone, at-ms: 3000, for-ms: 14000}
