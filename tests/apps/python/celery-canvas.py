"""Job queue: Celery's chords, chains, retries, countdowns and remote control, with results on another node."""
from celery import Celery, chord
from celery.contrib.testing.worker import start_worker

from harness import ID, OTHER_URL, URL, done, until

app = Celery(ID, broker=URL, backend=OTHER_URL)
app.conf.task_default_queue = ID


@app.task(name="double", bind=True)
def double(task, n):
    if n == 3 and task.request.retries == 0:
        raise task.retry(countdown=0.1)
    return 2 * n


@app.task(name="total")
def total(numbers):
    return sum(numbers)


with start_worker(app, perform_ping_check=False):
    assert chord(double.s(n) for n in range(5))(total.s()).get() == 20, "chord"
    assert (double.s(1) | double.s()).apply_async(countdown=0.1, priority=3).get() == 4, "chain"
    replies = until(lambda: app.control.ping(limit=1))
    assert list(replies[0].values()) == [{"ok": "pong"}], replies
    done()
