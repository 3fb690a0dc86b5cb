# README.md in this folder describes every key.
description: Two of four masters die at once and return with their files; under Sentinels, the one master does.
node-config:
  - appendonly yes
cluster:
  masters: 4
faults:
  - {do: kill, target: half-of-masters, at-ms: 1500, for-ms: 3500}
