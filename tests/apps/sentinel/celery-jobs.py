"""For sentinel.py: Celery sends tasks and stores their results, with its own worker in this process."""
import os
import threading
import time

from celery import Celery
from celery.signals import task_success

ID = "app" + os.urandom(4).hex()
URL = ";".join(f"sentinel://127.0.0.1:{port}/{os.environ['APP_DB']}" for port in os.environ["APP_SENTINELS"].split())
OPTIONS = {"master_name": "mymaster", "socket_timeout": 2, "sentinel_kwargs": {"socket_timeout": 0.5}}

app = Celery(ID, broker=URL, backend=URL)
app.conf.update(task_default_queue=ID, broker_transport_options=OPTIONS, result_backend_transport_options=OPTIONS,
                redis_socket_timeout=2, result_backend_always_retry=True, worker_redirect_stdouts=False)


@app.task(name="add")
def add(x, y):
    return x + y


@task_success.connect
def report(**_):
    os.write(1, b"done\n")


def produce():
    while True:
        try:
            add.delay(2, 3)
            os.write(1, b"sent\n")
        except Exception as error:
            os.write(1, f"error {error!r}\n".encode())
        time.sleep(0.05)


threading.Thread(target=produce, daemon=True).start()
app.worker_main(["worker", "--pool=solo", "--loglevel=WARNING"])
