"""Call the entity Counter without retries, and print one line for each call's outcome.

`python -m tests.kube.app.counter_caller`, beside a sender. A call is "ok" only if it returns the
number of calls that its key has had, so a lost or repeated turn is reported too.
"""

import itertools
import os
import signal
import sys
import time
import urllib.request

PAUSE_S = 0.05
TIMEOUT_S = 40.0
KEYS = 50


def add(number: int) -> str:
    """Make the call with this number, and return "ok" or the error."""
    url = f"{os.environ['PARTI_URL']}/v1/entities/Counter/add?key=key-{number % KEYS}"
    try:
        with urllib.request.urlopen(url, b"[1]", timeout=TIMEOUT_S) as response:
            count = int(response.read())
    except OSError as error:
        return repr(error)
    return "ok" if count == number // KEYS + 1 else f"call {number} returned {count}"


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    for each in itertools.count():
        sys.stdout.write(add(each) + "\n")
        time.sleep(PAUSE_S)
