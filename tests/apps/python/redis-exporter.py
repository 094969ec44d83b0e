"""Monitoring: Prometheus's redis_exporter scrapes the server without an error."""
import socket
import subprocess
import urllib.request

import redis

from harness import ID, URL, until


def scrape():
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics").read()
    except OSError:
        return None


with socket.socket() as s:
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.bind(("127.0.0.1", 0))
    address = "127.0.0.1:%d" % s.getsockname()[1]
redis.from_url(URL).set(ID, 1, ex=60)
child = subprocess.Popen(["prometheus-redis-exporter", "-redis.addr", URL, "-web.listen-address", address])
try:
    text = until(scrape).decode()
finally:
    child.kill()
metrics = dict(line.rsplit(" ", 1) for line in text.splitlines() if line.startswith("redis_"))
assert metrics.get("redis_up") == "1", "redis_up is not 1"
assert metrics.get('redis_exporter_last_scrape_error{err=""}') == "0", "the scrape had an error"
# Not redis_db_keys: the key count in Clockwise's INFO follows writes with a delay.
for name in ("redis_connected_clients", "redis_memory_used_bytes", "redis_commands_processed_total",
             'redis_commands_total{cmd="set"}'):
    assert float(metrics.get(name, 0)) > 0, f"{name} is {metrics.get(name)}"
