"""For large_jobs.py: queues a large task, and works it off once stdin has ended. Then it runs a second one."""
import base64
import os
import sys

from celery import Celery
from celery.contrib.testing.worker import start_worker

URL = "redis://127.0.0.1:{APP_PORT}/{APP_DB}".format_map(os.environ)
PAYLOAD = base64.b64encode(os.urandom(int(os.environ["APP_BYTES"]) * 3 // 4)).decode()

app = Celery("large", broker=URL, backend=URL)


def reverse(text: str) -> str:
    return text[::-1]


task = app.task(name="reverse")(reverse)
queued = task.delay(PAYLOAD)
print("queued", flush=True)
sys.stdin.read()
with start_worker(app, perform_ping_check=False):
    assert queued.get() == reverse(PAYLOAD), "the result of the task from before the failover"
    assert task.delay(PAYLOAD).get() == reverse(PAYLOAD), "the result of the task for a waiting worker"
    os._exit(0)  # without waiting for the worker's last poll
