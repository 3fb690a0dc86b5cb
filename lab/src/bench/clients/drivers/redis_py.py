"""The application of `bench clients` with redis-py. ../mod.rs says what a driver does."""

import itertools
import runpy
import sys
import time
from pathlib import Path

import redis

if len(sys.argv) == 1:
    print(redis.__version__)
    sys.exit()
variant, key, timeout_ms, *seeds = sys.argv[1:]
addresses = [(host, int(port)) for host, port in (seed.split(":") for seed in seeds)]
nodes = [redis.cluster.ClusterNode(host, port) for host, port in addresses]
login = {}
if Path("password").exists():
    password = Path("password").read_text().strip()
    login = dict(username="application", password=password, ssl=True, ssl_ca_certs="ca.crt")

if variant == "proxy":
    client = redis.Redis(*addresses[0], username="application", password=password)
elif variant.endswith("init"):
    client = runpy.run_path("redis_py.py")["connect"]()
elif variant == "sentinel-installed":
    client = redis.Sentinel(addresses, sentinel_kwargs=login).master_for("mymaster", **login)
elif variant == "cluster-installed":
    client = redis.RedisCluster(startup_nodes=nodes, **login)
elif variant == "vip-installed":
    client = redis.Redis(*addresses[0], **login)
else:
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    timeout = int(timeout_ms) / 1000
    quick = dict(socket_timeout=timeout, socket_connect_timeout=timeout, retry=Retry(NoBackoff(), 0))
    if variant == "sentinel-recommended":
        client = redis.Sentinel(addresses, sentinel_kwargs=quick).master_for("mymaster", **quick)
    elif variant == "vip-recommended":
        client = redis.Redis(*addresses[0], **login, **quick)
    else:
        client = redis.RedisCluster(startup_nodes=nodes, **quick)


def count(key, number):
    counts = [client.incr(key), *client.pipeline().incr(f"{key}:a").incr(f"{key}:b").execute()]
    if counts != [number] * 3:
        raise redis.RedisError(f"write {number} has counted {counts}")


write = count if variant == "proxy" else client.rpush
for number in itertools.count(1):
    try:
        write(key, number)
        print("ok", number, time.time(), flush=True)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print("error", repr(error), flush=True)
    time.sleep(0.01)
