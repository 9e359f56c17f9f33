"""Follow the events of several carts as a browser's `EventSource` does, and print each outcome.

`python -m tests.kube.app.listener URL` prints "ok KEY" for an event that follows its predecessor,
and "reconnected" when a stream has ended or broken. Like a browser, it gives up at an error status.
"""

import os
import signal
import sys
import threading
import time
import urllib.error
import urllib.request
from http.client import HTTPException

CARTS = 6
TIMEOUT_S = 60.0
RETRY_S = 1.0


def follow(base: str, key: str) -> None:
    url, last = f"{base}/carts/{key}/events", 0
    while True:
        headers = {"Accept": "text/event-stream", "Last-Event-ID": str(last)}
        try:
            with urllib.request.urlopen(
                urllib.request.Request(url, headers=headers), timeout=TIMEOUT_S
            ) as stream:
                for line in stream:
                    if line.startswith(b"id: ") and line.endswith(b"\n"):
                        before, last = last, int(line[4:])
                        outcome = f"ok {key}" if last == before + 1 else f"{before}, {last}"
                        sys.stdout.write(outcome + "\n")
        except (urllib.error.HTTPError, TimeoutError) as error:
            sys.stdout.write(f"{error!r}\n")
            return
        except OSError, HTTPException:
            pass
        sys.stdout.write("reconnected\n")
        time.sleep(RETRY_S)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    for number in range(CARTS):
        threading.Thread(target=follow, args=[sys.argv[1], f"user-{number}"]).start()
    signal.pause()
