# configs/lab/README.md describes every key. An outage below the 6 s of a loss shows that it has needed no person.
description: Zones are 2 ms apart. Five times, lines stall for up to half a second, and the master's zone is lost.
init: true
init-options: [--min-sync-zones 1]
zones: 3
line: {round-trip-ms: 2}
duration-ms: 62000
load: {rate: 200}
sentinel:
  replicas: 4
  sentinels: 5
cluster:
  masters: 5
  replicas: 2
faults:
  - {do: partition, target: zone, at-ms: 1000, for-ms: 500}
  - {do: partition, target: sync-replica, at-ms: 3000, for-ms: 500}
  - {do: partition, target: zone, at-ms: 3000, jitter-ms: 1500, for-ms: 6000}
  - {do: partition, target: zone, at-ms: 13000, for-ms: 400}
  - {do: partition, target: sync-replica, at-ms: 15000, for-ms: 300}
  - {do: partition, target: zone, at-ms: 15000, jitter-ms: 1500, for-ms: 6000}
  - {do: partition, target: zone, at-ms: 25000, for-ms: 300}
  - {do: partition, target: sync-replica, at-ms: 27000, for-ms: 500}
  - {do: partition, target: zone, at-ms: 27000, jitter-ms: 1500, for-ms: 6000}
  - {do: partition, target: zone, at-ms: 37000, for-ms: 500}
  - {do: partition, target: sync-replica, at-ms: 39000, for-ms: 100}
  - {do: partition, target: zone, at-ms: 39000, jitter-ms: 1500, for-ms: 6000}
  - {do: partition, target: zone, at-ms: 49000, for-ms: 200}
  - {do: partition, target: sync-replica, at-ms: 51000, for-ms: 400}
  - {do: partition, target: zone, at-ms: 51000, jitter-ms: 1500, for-ms: 6000}
