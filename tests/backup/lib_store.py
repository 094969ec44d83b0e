"""An S3 bucket in memory, on loopback, with injected faults. Like a bucket with Object Lock, it demands checksums."""
import base64
import collections
import hashlib
import os
import re
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Callable
from urllib.parse import parse_qsl, unquote, urlsplit

from lib_backup import path

Reply = tuple[int, bytes]
FAULTS = ("throttle", "reset", "lose reply", "truncate", "garble", "hang")


def error(status: int, code: str) -> Reply:
    return status, f"<Error><Code>{code}</Code><Message>injected</Message></Error>".encode()


class Bucket(ThreadingHTTPServer):
    """The remotes store:bucket and, encrypted, vault:. fault(method, key) returns "", "deny" or one of FAULTS."""
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[str, bytes] = {}
        self.served: collections.Counter[tuple[str, str]] = collections.Counter()
        self.injected: collections.Counter[str] = collections.Counter()
        self.fault: Callable[[str, str], str] = lambda method, key: ""
        for name in [n for n in os.environ if n.startswith(("AWS_", "RCLONE_")) or n.lower().endswith("_proxy")]:
            del os.environ[name]
        os.environ.update(RCLONE_CONFIG=path("rclone.conf"), RCLONE_LOW_LEVEL_RETRIES="1",
                          AWS_EC2_METADATA_DISABLED="true")
        password = subprocess.check_output(["rclone", "obscure", "password"], text=True)
        Path(path("rclone.conf")).write_text(
            "[store]\ntype = s3\nprovider = Other\nenv_auth = false\naccess_key_id = test\nsecret_access_key = test\n"
            f"endpoint = http://127.0.0.1:{self.server_port}\n"
            f"[vault]\ntype = crypt\nremote = store:bucket/vault\nfilename_encryption = off\npassword = {password}")
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def keys(self, prefix: str) -> list[str]:
        return [key for key in sorted(self.objects) if key.startswith(prefix)]

    def listing(self, prefix: str) -> Reply:
        entries = {}
        for key, data in sorted(self.objects.copy().items()):
            name, slash, _ = key[len(prefix):].partition("/")
            if key.startswith(prefix):
                entries[name] = (f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>" if slash else
                                 f"<Contents><Key>{key}</Key><Size>{len(data)}</Size>"
                                 "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>")
        return 200, f"<ListBucketResult>{''.join(entries.values())}</ListBucketResult>".encode()

    def garble(self, data: bytes) -> bytes:
        at = self.injected.total() * 7919 % max(len(data), 1)
        return data and data[:at] + bytes([data[at] ^ 1]) + data[at + 1:]


class Handler(BaseHTTPRequestHandler):
    server: Bucket

    def log_message(self, *_: Any) -> None:
        pass

    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            pass  # the tool has killed rclone

    def execute(self, key: str, query: str, data: bytes) -> Reply:
        objects = self.server.objects
        if not key:
            return self.server.listing(dict(parse_qsl(query)).get("prefix", ""))
        if self.command == "PUT":
            if self.headers["Content-MD5"] != base64.b64encode(hashlib.md5(data).digest()).decode():
                return error(400, "BadDigest" if "Content-MD5" in self.headers else "InvalidRequest")
            objects[key] = data
            return 200, b""
        if self.command == "DELETE":
            objects.pop(key, None)
            return 204, b""
        found, rest = objects.get(key), re.match(r"bytes=(\d+)-", self.headers.get("Range", ""))
        return error(404, "NoSuchKey") if found is None else (206, found[int(rest[1]):]) if rest else (200, found)

    def respond(self) -> None:
        url, bucket = urlsplit(self.path), self.server
        name, _, key = unquote(url.path[1:]).partition("/")
        data = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fault = bucket.fault(self.command, key)
        bucket.injected[fault] += 1
        if fault == "hang":
            self.rfile.read(1)
        if fault in ("hang", "reset"):
            return
        status, body = (error(503, "SlowDown") if fault == "throttle" else
                        error(403, "AccessDenied") if fault == "deny" else
                        error(403, "InvalidAccessKeyId") if "=test/" not in self.headers["Authorization"] else
                        error(404, "NoSuchBucket") if name != "bucket" else
                        self.execute(key, url.query, bucket.garble(data) if fault == "garble" else data))
        bucket.served[self.command, key] += status < 300
        if fault == "lose reply":
            return
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Last-Modified", "Wed, 01 Jan 2020 00:00:00 GMT")
        self.end_headers()
        if fault == "garble" and key:
            body = bucket.garble(body)
        if self.command != "HEAD":
            self.wfile.write(body[:len(body) // 2] if fault == "truncate" else body)

    do_GET = do_HEAD = do_PUT = do_DELETE = respond
