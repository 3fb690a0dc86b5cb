# README.md in this folder describes every key.
description: A master is killed and then its successor, as for lack of memory; each returns after a second, as under systemd.
init: true
duration-ms: 12000
faults:
  - {do: kill, target: master, at-ms: 1500, for-ms: 1000}
  - {do: kill, target: master, at-ms: 6500, for-ms: 1000}
