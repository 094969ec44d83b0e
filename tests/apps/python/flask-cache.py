"""Cache: Flask-Caching's Redis backend."""
import itertools

from flask import Flask
from flask_caching import Cache

from harness import ID, URL

app = Flask(ID)
cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL, "CACHE_KEY_PREFIX": ID})
visits = itertools.count()


@app.route("/")
@cache.cached(600)
def page():
    return str(next(visits))


assert [app.test_client().get("/").data for _ in range(2)] == [b"0", b"0"], "cached"
assert cache.add("a", 1) and not cache.add("a", 2) and cache.get("a") == 1, "add"
cache.set_many({"x": 1, "y": 2})
assert cache.get_many("x", "y") == [1, 2], "set_many"
assert cache.cache.inc("n", 5) == 5 and cache.cache.dec("n") == 4, "inc"
assert cache.clear() and cache.get("a") is None, "clear"
