"""Profiles: pipeline() of redis-py with its default, transaction=True; nothing but SET and GET."""
import redis

from harness import DB, HOST, ID, PORT

p = redis.Redis(HOST, PORT, db=DB).pipeline()
got = p.set(ID + ":name", "Ann", ex=60).set(ID + ":mail", "a@example.org", ex=60).get(ID + ":name").execute()
assert got == [True, True, b"Ann"], got
