"""Rate limit: limits, the library under Flask-Limiter and SlowAPI. Two nodes share one limit, in each strategy."""
from limits import parse, storage, strategies

from harness import ID, OTHER_URL, URL

stores = [storage.storage_from_string(url) for url in (URL, OTHER_URL)]
limit = parse("3/hour")
for name, strategy in strategies.STRATEGIES.items():
    limiters = [strategy(store) for store in stores]
    assert [limiters[i % 2].hit(limit, ID, name) for i in range(5)] == [True] * 3 + [False] * 2, name
    assert limiters[0].get_window_stats(limit, ID, name)[1] == 0, name
    limiters[0].clear(limit, ID, name)
    assert limiters[1].hit(limit, ID, name), name
assert stores[0].reset() >= len(strategies.STRATEGIES), "reset"
