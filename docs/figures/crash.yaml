# The crash of `bench failover`, for Redis and Valkey. That benchmark repeats it on one deployment, which is unfair to
# their Sentinels: they may wait for twice the failover-timeout before another failover.
description: A master is killed, and stays away until it has been replaced.
init: true
idle-ms: 0
duration-ms: 3000
cluster:
  replicas: 2
faults:
  - {do: kill, target: master, at-ms: 1500, jitter-ms: 500, for-ms: 500, until-served: true}
