# README.md in this folder describes every key.
description: A master's link carries less than the load needs.
load:
  value-bytes: [64, 1024]
  distribution: zipf
faults:
  - {do: slow-link, target: master, at-ms: 1500, for-ms: 3500, kbit: 256}
