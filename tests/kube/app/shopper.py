"""Add to carts over HTTP without retries, and print one line for each request's outcome.

`python -m tests.kube.app.shopper URL`. Every request opens a connection, so it follows the
Service's current endpoints. With paths after the URL, it gets those in turn instead.
"""

import itertools
import os
import signal
import sys
import time
import urllib.request

PAUSE_S = float(os.environ.get("PAUSE_S", "0.02"))
TIMEOUT_S = 30.0
CARTS = 50


def send(url: str, body: bytes | None = None) -> str:
    """Send one POST, or a GET if there is no body, and return "ok" or the error."""
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
            response.read()
    except OSError as error:
        return repr(error)
    return "ok"


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    _, url, *paths = sys.argv
    carts = [(f"/carts/user-{number}", b'{"item": "apple"}') for number in range(CARTS)]
    for path, body in itertools.cycle([(path, None) for path in paths] or carts):
        sys.stdout.write(send(url + path, body) + "\n")
        time.sleep(PAUSE_S)
