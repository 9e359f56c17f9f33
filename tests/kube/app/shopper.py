"""Add to carts over HTTP without retries, and print one line for each request's outcome.

`python -m tests.kube.app.shopper URL`. Every request opens a connection, so it follows the
Service's current endpoints.
"""

from __future__ import annotations

import itertools
import os
import signal
import sys
import time
import urllib.request

PAUSE_S = 0.02
TIMEOUT_S = 30.0
CARTS = 50


def add_apple(url: str) -> str:
    """Send one request, and return "ok" or the error."""
    request = urllib.request.Request(
        url, b'{"item": "apple"}', {"Content-Type": "application/json"}
    )
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
            response.read()
    except OSError as error:
        return repr(error)
    return "ok"


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    for number in itertools.count():
        sys.stdout.write(add_apple(f"{sys.argv[1]}/carts/user-{number % CARTS}") + "\n")
        time.sleep(PAUSE_S)
