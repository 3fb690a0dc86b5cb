"""Increments 20 counters over TLS and prints them: tls.py sentinel|cluster PORT CA_FILE CERT_FILE KEY_FILE"""

import sys

from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

mode, port, ca, cert, key = sys.argv[1:]
tls = dict(ssl=True, ssl_ca_certs=ca, ssl_certfile=cert, ssl_keyfile=key)
if mode == "cluster":
    client = RedisCluster("127.0.0.1", int(port), **tls)
else:
    client = Sentinel([("127.0.0.1", int(port))], sentinel_kwargs=tls, **tls).master_for("mymaster")
print(*(client.incr(f"n{number}") for number in range(20)))
