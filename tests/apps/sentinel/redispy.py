"""For sentinel.py: redis-py increments a counter, and reads it through slave_for()."""
import os
import time

import redis

DB, KEY = int(os.environ["APP_DB"]), "app" + os.urandom(4).hex()
sentinel = redis.Sentinel([("127.0.0.1", int(port)) for port in os.environ["APP_SENTINELS"].split()],
                          min_other_sentinels=2, socket_timeout=0.5)
writer, reader = sentinel.master_for("mymaster", db=DB), sentinel.slave_for("mymaster", db=DB)
while True:
    try:
        count = writer.incr(KEY)
        assert int(reader.get(KEY)) >= count, "a stale read"
        print("done", flush=True)
    except redis.RedisError as error:
        print("error", error, flush=True)
    time.sleep(0.01)
