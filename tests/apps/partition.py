#!/usr/bin/python3 -B
"""Django's cache sessions, unmodified, on database 0 of two data centres, while the network between them is cut."""
import django
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.test import override_settings

import apps  # noqa: F401
from lib import Cluster, case, equal, eventually, finish

cluster = Cluster(6, workers=1, datacenters=2, options=["partitions=8", "databases=2", 'prefix "session:".relaxed=yes'])
SITES = cluster.datacenters()
settings.configure(SECRET_KEY="test", CACHES={
    site: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://127.0.0.1:{cluster.port(nodes[0])}/0",
           "KEY_PREFIX": "session"}
    for site, nodes in SITES.items()})
django.setup()
cookies = {}


def session(site, user):
    with override_settings(SESSION_CACHE_ALIAS=site):
        return SessionStore(cookies.get(user))


def save(site, user, **values):
    s = session(site, user)
    s.update(values)
    s.save()
    cookies[user] = s.session_key


def everywhere(user, values):
    eventually(f"{user} has {values}", lambda: all(dict(session(site, user).items()) == values for site in SITES))


@case
def a_login_reaches_both_sites():
    for user in ("ann", "bob"):
        save("dc1", user, name=user)
        everywhere(user, {"name": user})


@case
def users_stay_logged_in_and_log_in_on_both_sides_of_a_partition():
    cluster.cut()
    for site in SITES:
        save(site, "ann", seen=site)
        save(site, f"new in {site}", name=site)
    for site in SITES:
        equal(dict(session(site, "ann").items()), {"name": "ann", "seen": site})
        equal([session(site, f"new in {other}").get("name") for other in SITES],
              [site if other == site else None for other in SITES])
    session("dc2", "bob").flush()
    equal([session(site, "bob").get("name") for site in SITES], ["bob", None])


@case
def the_logins_and_the_logout_reach_the_other_side_afterwards():
    cluster.heal()
    for site in SITES:
        everywhere(f"new in {site}", {"name": site})
    everywhere("ann", {"name": "ann", "seen": "dc2"})
    everywhere("bob", {})


finish()
