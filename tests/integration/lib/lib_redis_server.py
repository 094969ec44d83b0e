"""A redis-server of Debian's to compare with."""
import contextlib
import shutil
import subprocess
import tempfile

from lib import Redis, eventually, free_port


def _answers(port):
    try:
        with Redis(port, timeout=2) as r:
            return r("PING") == "PONG"
    except OSError:
        return False


def installed(program="redis-server"):
    return shutil.which(program) is not None


def as_cluster():
    """A server that is a Redis Cluster by itself, while the block runs."""
    return running("--cluster-enabled", "yes", "--cluster-port", str(free_port()))


@contextlib.contextmanager
def running(*options, program="redis-server"):
    """The port of a server without persistence, while the block runs."""
    folder = tempfile.mkdtemp(prefix="cw-redis-")
    port = free_port()
    server = subprocess.Popen([program, "--port", str(port), "--bind", "127.0.0.1", "--save", "",
                               "--databases", "1", "--dir", folder, *options],
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        eventually(f"{program} answers", lambda: _answers(port))
        yield port
    finally:
        server.kill()
        server.wait()
        shutil.rmtree(folder, ignore_errors=True)
