"""Job queue: Celery with Redis as broker and result backend, and a worker in a thread."""
from celery import Celery
from celery.contrib.testing.worker import start_worker

from harness import ID, URL, done

app = Celery(ID, broker=URL, backend=URL)
app.conf.task_default_queue = ID


@app.task(name="add")
def add(x, y):
    return x + y


result = add.delay(2, 3)
with start_worker(app, perform_ping_check=False):
    assert result.get() == 5, "result"
    done()  # without waiting for the worker's last poll
