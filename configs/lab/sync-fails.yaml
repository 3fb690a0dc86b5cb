# README.md in this folder describes every key.
description: Syncs fail for a while on the master's host; later the master's host loses its power, and then its successor's.
init: true
duration-ms: 24000
load:
  value-bytes: 256
faults:
  - {do: sync-fails, target: master, at-ms: 1500, for-ms: 2500}
  - {do: blackout, target: master, at-ms: 10000, for-ms: 1000}
  - {do: blackout, target: master, at-ms: 18000, for-ms: 1000}
