# README.md in this folder describes every key.
description: A master's packets no longer reach the other servers, while clients still reach it.
faults:
  - {do: cut-outgoing, target: master, at-ms: 1500, for-ms: 3500}
