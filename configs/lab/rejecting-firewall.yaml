# README.md in this folder describes every key.
description: A master's firewall rejects all but some readers, so that it seems dead while it still answers them.
init: true
duration-ms: 8000
sentinel:
  clients:
    - {kind: sentinel, count: 2}
    - {kind: reader, count: 2, cut-off: true}
cluster:
  clients:
    - {kind: cluster, count: 2}
    - {kind: reader, count: 2, cut-off: true}
# A read is stale only if its key was written on the new master, so a few keys get most requests.
load:
  rate: 1000
  keys: 100
  distribution: zipf
faults:
  - {do: reject, target: master, at-ms: 1500, for-ms: 6000}
