# README.md in this folder describes every key.
description: A command takes 2 s. Then the master, its agent and all Sentinels stall for 1 s each. Clients of the virtual IP should only wait.
init: true
modes: [sentinel]
duration-ms: 14000
sentinel:
  clients: [{kind: virtual-address, count: 4}]
# These clients are patient, so each error is a lost connection or a refusal.
load: {timeout-ms: 5000}
faults:
  - {do: slow-command, target: master, at-ms: 1000, for-ms: 2000}
  - {do: hang, target: master, at-ms: 5000, for-ms: 1000}
  - {do: hang-agent, target: master, at-ms: 8000, for-ms: 1000}
  - {do: hang-sentinel, target: all, at-ms: 11000, for-ms: 1000}
