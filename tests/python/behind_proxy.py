"""redis-py, Celery and RQ with their default settings, for proxy/libraries.rs: behind_proxy.py counters|queues PORT"""

import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis
from celery import Celery
from rq import Queue

PORT = os.environ.get("PROXY_PORT") or sys.argv[2]
URL = f"redis://127.0.0.1:{PORT}"
QUEUES = ("celery", "rq", "brpop")
app = Celery("behind_proxy", broker=URL)


def note(queue, number):
    redis.Redis(port=int(PORT)).rpush(f"done:{queue}", number)


task = app.task(name="note")(note)


def rounds(pause):
    """Counts from 1 until standard input ends."""
    reader = threading.Thread(target=sys.stdin.read, daemon=True)
    reader.start()
    print("ready", flush=True)
    number = 0
    while reader.is_alive():
        number += 1
        yield number
        time.sleep(pause)


def counters():
    client, longest = redis.Redis(port=int(PORT)), 0
    for number in rounds(0.002):
        began = time.monotonic()
        assert client.incr("n") == number
        assert client.pipeline().incr("a").incr("b").execute() == [number, number]
        longest = max(longest, time.monotonic() - began)
    print(f"redis-py {redis.__version__}: {number} rounds, the longest of {longest:.2f} s")


def pop_for_ever():
    client = redis.Redis(port=int(PORT))
    while True:
        if job := client.brpop("jobs", timeout=1):
            client.rpush("done:brpop", job[1])


def queues():
    for _ in range(3):
        threading.Thread(target=pop_for_ever, daemon=True).start()
    client = redis.Redis(port=int(PORT))
    place = dict(cwd=Path(__file__).parent, env={**os.environ, "PROXY_PORT": PORT}, stdout=subprocess.DEVNULL)
    lines = ["celery -A behind_proxy worker --concurrency 2", f"rq.cli worker --quiet --url {URL} first second"]
    workers = [subprocess.Popen([sys.executable, "-m", *line.split()], **place) for line in lines]

    def add(number):
        task.delay("celery", number)
        Queue("second", connection=client).enqueue("behind_proxy.note", "rq", number)
        client.lpush("jobs", number)

    def wait_until_done(count):
        end = time.monotonic() + 120
        while min(client.llen(f"done:{queue}") for queue in QUEUES) < count and time.monotonic() < end:
            assert all(worker.poll() is None for worker in workers), "a worker has quit"
            time.sleep(0.1)

    try:
        add(0)
        wait_until_done(1)
        for number in rounds(0.02):
            add(number)
            wait_until_done(number - 5)
        wait_until_done(number + 1)
    finally:
        for worker in workers:
            worker.terminate()
            worker.wait()
    for queue in QUEUES:
        done = sorted(map(int, client.lrange(f"done:{queue}", 0, -1)))
        assert done == list(range(number + 1)), f"{queue} has done {len(done)} of {number + 1} jobs"
        print(f"{queue}: {len(done)} jobs")


if __name__ == "__main__":
    {"counters": counters, "queues": queues}[sys.argv[1]]()
