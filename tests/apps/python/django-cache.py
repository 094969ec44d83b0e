"""Cache: Django's cache API over django-redis."""
from django.conf import settings
from django.core.cache import cache

from harness import ID, URL

settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL,
                                       "KEY_PREFIX": ID}})
cache.set("a", {"n": 1}, 600)
assert cache.get("a") == {"n": 1} and cache.touch("a", 1200) and cache.ttl("a") > 600, "set, get, touch"
assert cache.add("b", 1) and not cache.add("b", 2), "add"
assert cache.get_or_set("c", 3) == 3, "get_or_set"
cache.set_many({"x": 1, "y": 2})
assert cache.get_many(["x", "y"]) == {"x": 1, "y": 2}, "set_many"
assert cache.incr("x", 5) == 6 and cache.decr("x") == 5, "incr"
cache.delete_many(["x", "y"])
assert cache.delete_pattern("*") == 3 and cache.get("a") is None, "delete_pattern"
