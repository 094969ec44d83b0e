"""Job queue: RQ's forking worker, dependencies, retries, scheduled jobs and registries."""
import datetime

import redis
import rq
from rq.scheduler import RQScheduler

from harness import ID, OTHER_URL, URL

here, there = redis.from_url(URL), redis.from_url(OTHER_URL)
queue = rq.Queue(ID, connection=here)
first = queue.enqueue("operator.add", 1, 2)
second = queue.enqueue("operator.mul", 3, 4, depends_on=first)
broken = queue.enqueue("operator.truediv", 1, 0, retry=rq.Retry(max=1))
due = queue.enqueue_in(datetime.timedelta(seconds=-5), "operator.neg", 5)
scheduler = RQScheduler([queue], connection=there)
assert scheduler.acquire_locks() == {ID}, "the scheduler's lock"
scheduler.enqueue_scheduled_jobs()
rq.Worker([ID], connection=there).work(burst=True, logging_level="CRITICAL")
assert [job.result for job in (first, second, due)] == [3, 12, -5], "results"
assert queue.failed_job_registry.get_job_ids() == [broken.id], "failed jobs"
assert "ZeroDivisionError" in broken.latest_result().exc_string, "the failure's traceback"
queue.failed_job_registry.requeue(broken.id)
assert queue.empty() == 1, "requeue"
