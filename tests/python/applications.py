"""Packages from PyPI at their everyday work: applications.py WHICH PORT. Prints what came of it."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

URL = f"redis://127.0.0.1:{sys.argv[2]}"


def celery():
    """The node is broker and keeps the results. A chord counts its tasks there."""
    from celery import Celery, chord
    from celery.contrib.testing.worker import start_worker

    app = Celery(broker=f"{URL}/0", backend=f"{URL}/1")
    app.conf.worker_prefetch_multiplier = 0

    @app.task(bind=True)
    def square(task, n):
        if n == 7 and task.request.retries == 0:
            raise task.retry(countdown=0)
        return n * n

    @app.task
    def total(squares):
        return sum(squares)

    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        return f"sum {chord(square.s(n) for n in range(100))(total.s()).get(timeout=120)}"


def rq():
    """Jobs that succeed, one that waits for another, and one that fails twice."""
    from rq import Queue, Retry, Worker

    queue = Queue(connection=redis.from_url(URL))
    jobs = [queue.enqueue("operator.mul", n, n) for n in range(19)]
    jobs.append(queue.enqueue("operator.mul", 19, 19, depends_on=jobs[0]))
    failing = queue.enqueue("operator.truediv", 1, 0, retry=Retry(max=1))
    Worker([queue], connection=queue.connection).work(burst=True, logging_level="CRITICAL")
    assert queue.failed_job_registry.get_job_ids() == [failing.id]
    assert "ZeroDivisionError" in failing.latest_result().exc_string
    return f"sum {sum(job.return_value() for job in jobs)}"


def lock():
    """Eight threads read and write one counter, which only the lock keeps right."""
    client = redis.from_url(URL)

    def count(_):
        with client.lock("lock", timeout=300, sleep=0.001):
            client.set("count", int(client.get("count") or 0) + 1)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(count, range(200)))
    client.script_flush()
    mine = client.lock("lock", timeout=300)
    assert mine.acquire() and mine.extend(300) and client.ttl("lock") > 300
    assert mine.reacquire() and client.ttl("lock") <= 300
    client.set("lock", "another's")
    try:
        mine.release()
    except redis.exceptions.LockNotOwnedError:
        return f"count {int(client.get('count'))}"


print({"celery": celery, "rq": rq, "lock": lock}[sys.argv[1]]())
