"""Cart: transaction() of redis-py (WATCH). Three threads add to one cart, and nothing is lost."""
import json
from concurrent.futures import ThreadPoolExecutor
import redis

from harness import DB, HOST, ID, PORT

r = redis.Redis(HOST, PORT, db=DB)


def add(item):
    def change(pipe):
        cart = json.loads(pipe.get(ID) or "[]")
        pipe.multi()
        pipe.set(ID, json.dumps(cart + [item]), ex=60)
    r.transaction(change, ID)


list(ThreadPoolExecutor(3).map(add, range(12)))
assert sorted(json.loads(r.get(ID))) == list(range(12)), "items were lost"
