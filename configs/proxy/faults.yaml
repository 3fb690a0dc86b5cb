# A scenario for `redoubt-lab compare`. ../lab/README.md describes every key.
description: Clients and workers use the proxy while one master's host after the other is cut off.
init: true
modes: [sentinel]
idle-ms: 0
duration-ms: 2000
repeat: 3
sentinel:
  clients:
    - {kind: proxy, count: 4}
# The clients outwait a failover, as most libraries do by default.
load: {rate: 50, timeout-ms: 10000}
queue: {workers: 3}
faults:
  - {do: partition, target: master, at-ms: 500, for-ms: 200, until-served: true}
