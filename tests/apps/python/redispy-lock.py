"""Lock: Lock of redis-py. Take, exclude another, extend, release."""
import redis

from harness import DB, HOST, ID, PORT

r = redis.Redis(HOST, PORT, db=DB)
with r.lock(ID, timeout=600) as lock:
    assert not r.lock(ID).acquire(blocking=False), "two holders"
    assert lock.extend(10) and lock.owned(), "extend"
assert not lock.locked(), "release"
