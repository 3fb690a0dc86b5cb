# README.md in this folder describes every key.
description: Two hundred clients connect to a master ten times a second.
duration-ms: 4500
load:
  pipeline: 4
  distribution: hot
faults:
  - {do: storm, target: master, at-ms: 1500, for-ms: 2000, connections: 200}
