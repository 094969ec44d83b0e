"""Sessions: Django's cache session engine over django-redis. Create, load, cycle the key, flush."""
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore

from harness import ID, URL

settings.configure(SECRET_KEY=ID, CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache",
                                                      "LOCATION": URL, "KEY_PREFIX": ID}})
s = SessionStore()
s["cart"] = ["tea"]
s.save()
old = s.session_key
s = SessionStore(old)
s["cart"] += ["milk"]
s.save()
s.cycle_key()
new = s.session_key
assert SessionStore(new)["cart"] == ["tea", "milk"] and not s.exists(old), "cycle_key"
s.flush()
assert not s.exists(new), "flush"
