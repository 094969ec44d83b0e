"""What the Python scenarios share. APP_PORT and APP_OTHER_PORT are two nodes of one cluster."""
import os
import time

HOST, DB = "127.0.0.1", int(os.environ["APP_DB"])
PORT, OTHER_PORT = int(os.environ["APP_PORT"]), int(os.environ["APP_OTHER_PORT"])
URL, OTHER_URL = f"redis://{HOST}:{PORT}/{DB}", f"redis://{HOST}:{OTHER_PORT}/{DB}"
ID = "app" + os.urandom(4).hex()


def until(condition):
    """The runner's time limit ends a wait that never succeeds."""
    while not (result := condition()):
        time.sleep(0.02)
    return result


def done():
    """Exit without waiting for a library's threads."""
    os._exit(0)
