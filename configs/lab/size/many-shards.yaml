# README.md in the folder above describes every key.
description: In a cluster of 24 nodes on three hosts, all masters die at once, and later one host does.
modes: cluster
init: true
duration-ms: 30000
cluster:
  masters: 12
  hosts: 3
faults:
  - {do: kill, target: all-masters, at-ms: 2000, for-ms: 6000}
  - {do: kill-host, target: master, at-ms: 18000, for-ms: 6000}
