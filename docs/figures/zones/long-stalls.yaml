# configs/lab/README.md describes every key.
description: With min-sync-zones 2, lines stall for up to three seconds, and the master's zone is lost.
init: true
init-options: [--min-sync-zones 2]
zones: 3
line: {round-trip-ms: 20}
duration-ms: 62000
load: {rate: 200}
sentinel:
  replicas: 4
  sentinels: 5
cluster:
  masters: 5
  replicas: 2
faults:
  - {do: partition, target: zone, at-ms: 1000, for-ms: 700}
  - {do: partition, target: sync-replica, at-ms: 3000, for-ms: 3000}
  - {do: partition, target: zone, at-ms: 3000, jitter-ms: 3500, for-ms: 4000}
  - {do: partition, target: zone, at-ms: 13000, for-ms: 1500}
  - {do: partition, target: sync-replica, at-ms: 15000, for-ms: 600}
  - {do: partition, target: zone, at-ms: 15000, jitter-ms: 3500, for-ms: 4000}
  - {do: partition, target: zone, at-ms: 25000, for-ms: 1900}
  - {do: partition, target: sync-replica, at-ms: 27000, for-ms: 1200}
  - {do: partition, target: zone, at-ms: 27000, jitter-ms: 3500, for-ms: 4000}
  - {do: partition, target: zone, at-ms: 37000, for-ms: 600}
  - {do: partition, target: sync-replica, at-ms: 39000, for-ms: 2000}
  - {do: partition, target: zone, at-ms: 39000, jitter-ms: 3500, for-ms: 4000}
  - {do: partition, target: zone, at-ms: 49000, for-ms: 1100}
  - {do: partition, target: sync-replica, at-ms: 51000, for-ms: 900}
  - {do: partition, target: zone, at-ms: 51000, jitter-ms: 3500, for-ms: 4000}
