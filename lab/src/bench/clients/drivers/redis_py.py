"""The application of `bench clients` with redis-py. ../mod.rs says what a driver does."""

import itertools
import sys
import time

import redis

if len(sys.argv) == 1:
    print(redis.__version__)
    sys.exit()
variant, key, *ports = sys.argv[1:]
addresses = [("127.0.0.1", int(port)) for port in ports]

if variant == "sentinel-installed":
    client = redis.Sentinel(addresses).master_for("mymaster")
elif variant == "cluster-installed":
    client = redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*each) for each in addresses])
else:
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    quick = dict(socket_timeout=0.5, socket_connect_timeout=0.5, retry=Retry(NoBackoff(), 0))
    if variant == "sentinel-recommended":
        client = redis.Sentinel(addresses, sentinel_kwargs=quick).master_for("mymaster", **quick)
    else:
        nodes = [redis.cluster.ClusterNode(host, port) for host, port in addresses]
        client = redis.RedisCluster(startup_nodes=nodes, **quick)

for number in itertools.count(1):
    try:
        client.rpush(key, number)
        print("ok", number, time.time(), flush=True)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print("error", repr(error), flush=True)
    time.sleep(0.01)
