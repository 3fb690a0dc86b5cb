"""The soak's dataset and its checker, through the file that `init` writes for redis-py: soak.py fill|write|check|flush.

The keys form batches, each in one slot. Write number N goes to batch N modulo their number, and first requires that the
batch still has its last acknowledged write. The applications in JavaScript set bit N of one of their keys instead.
"""

import hashlib
import itertools
import sys
import time
from pathlib import Path

import redis
import redis_py

BATCHES, BATCH_KEYS = 10_000, 100
TAGS = "abc"


def batch(number):
    keys = [f"{{{number % BATCHES}}}:{at}" for at in range(BATCH_KEYS)]
    return {key: b"%010d" % number + hashlib.shake_128(f"{key} {number}".encode()).digest(90) for key in keys}


def check_batch(client, number):
    values = client.mget(list(batch(number)))
    found = int((values[0] or b"-1")[:10])
    if found < number or values != list(batch(found).values()):
        sys.exit(f"write {number} is lost or torn: its batch begins with write {found}")


def acknowledged(log):
    return [int(line[3:]) for line in log.read_text().splitlines() if line.startswith("ok ")]


def fill(client):
    for number in range(BATCHES):
        client.mset(batch(number))


def write(client):
    latest = list(range(BATCHES))
    for number in itertools.count(BATCHES):
        try:
            check_batch(client, latest[number % BATCHES])
            client.mset(batch(number))
            latest[number % BATCHES] = number
            print("ok", number, flush=True)
            client.set(f"session:{number}", number, ex=10)
            client.xadd("events", {"number": number}, maxlen=1000)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(repr(error), flush=True)
        time.sleep(0.09)


def flush(client):
    client.flushall()
    assert not any(client.exists(f"{{{tag}}}ioredis") for tag in TAGS)


def check(client):
    written = [*range(BATCHES), *acknowledged(Path("redis_py.log"))]
    for number in {number % BATCHES: number for number in written}.values():
        check_batch(client, number)
    print(f"redis_py: {BATCHES * BATCH_KEYS} keys are right after {len(written)} writes")
    for library in ["ioredis", "node_redis"]:
        bits = [client.get(f"{{{tag}}}{library}") for tag in TAGS]
        written = acknowledged(Path(f"{library}.log"))
        lost = [number for number in written if not bits[number % 3][number // 8] & (128 >> number % 8)]
        if lost or not written:
            sys.exit(f"{library} has lost these of its {len(written)} writes: {lost}")
        print(f"{library}: none of {len(written)} writes is lost")


verb = {"fill": fill, "write": write, "check": check, "flush": flush}[sys.argv[1]]
verb(redis_py.connect() if verb is write else redis_py.connect(socket_timeout=60))
