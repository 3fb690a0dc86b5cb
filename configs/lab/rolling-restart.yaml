# README.md in this folder describes every key.
description: Three hosts are restarted in turn, each as soon as the servers of the last one are ready.
down-after-ms: 2000
duration-ms: 4000
node-config:
  - appendonly yes
  - repl-backlog-size 16mb
load:
  timeout-ms: 2000
faults:
  - {do: rolling-restart, target: all, at-ms: 1000, for-ms: 200}
