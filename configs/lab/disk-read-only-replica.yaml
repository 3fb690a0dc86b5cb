# README.md in this folder describes every key.
description: The disk of an in-sync replica's host is read-only, beside a spare; then the master is killed.
init: true
duration-ms: 23000
cluster:
  replicas: 2
load:
  value-bytes: 256
faults:
  - {do: disk-read-only, target: sync-replica, at-ms: 1500, for-ms: 20000}
  - {do: kill, target: master, at-ms: 11500, for-ms: 10000}
