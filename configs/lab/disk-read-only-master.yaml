# README.md in this folder describes every key.
description: The disk of a master's host is read-only.
init: true
duration-ms: 18000
load:
  value-bytes: 256
faults:
  - {do: disk-read-only, target: master, at-ms: 1500, for-ms: 15000}
