"""Celery on one server: modes.py celery PORT TAGS MODE. TAGS is `tags` or `plain`. The first error ends it.

Celery has no client for a cluster, so with the MODE `cluster` it goes to the master that has the slot of its queue.
"""

import os
import sys

import redis
from celery import Celery
from celery.contrib.testing.worker import start_worker
from celery.signals import setup_logging

port, tags, mode = sys.argv[2:]
if mode == "cluster":
    port = redis.RedisCluster("127.0.0.1", int(port)).get_node_from_key("celery").port
app = Celery(broker=f"redis://127.0.0.1:{port}", backend=f"redis://127.0.0.1:{port}")
if tags == "tags":
    app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"global_keyprefix": "{celery}"}
setup_logging.connect(lambda **_: None, weak=False)
parse = redis.connection.Connection.read_response


def read_response(*args, **kwargs):
    """A worker would log a cluster's refusal, and try again without end."""
    try:
        return parse(*args, **kwargs)
    except (redis.exceptions.MovedError, redis.exceptions.ClusterCrossSlotError) as error:
        print(repr(error), flush=True)
        os._exit(1)


redis.connection.Connection.read_response = read_response


@app.task
def square(n):
    return n * n


with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
    results = [square.delay(n) for n in range(30)]
    assert [result.get(timeout=60) for result in results] == [n * n for n in range(30)]
