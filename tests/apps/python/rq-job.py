"""Job queue: RQ. A job is enqueued, worked off in a burst, and its result read."""
import redis
import rq

from harness import DB, HOST, ID, PORT

r = redis.Redis(HOST, PORT, db=DB)
queue = rq.Queue(ID, connection=r)
job = queue.enqueue("operator.add", 2, 3)
assert len(queue) == 1, "enqueue"
rq.SimpleWorker([queue], connection=r).work(burst=True, logging_level="ERROR")
assert job.get_status() == "finished" and job.result == 5, job.get_status()
