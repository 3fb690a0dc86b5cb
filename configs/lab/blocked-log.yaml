# README.md in this folder describes every key.
description: Nobody reads the logs of a master's host, while a replica's death gives it something to say.
init: true
duration-ms: 15000
faults:
  - {do: block-log, target: master, at-ms: 1500, for-ms: 12000}
  - {do: kill, target: sync-replica, at-ms: 2500, for-ms: 3000}
