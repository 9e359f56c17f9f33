"""Add to many carts at once without retries, and print `CART SECONDS REPLY` for each request.

`python -m tests.kube.app.counting_shopper URL`. Each cart has a thread, so one that waits delays
no other. Its replies count its requests, unless a turn was lost or repeated.
"""

import os
import signal
import sys
import threading
import time
import urllib.request

CARTS = 24
PAUSE_S = 0.5
TIMEOUT_S = 60.0


def keep_adding(url: str, cart: int) -> None:
    body, headers = b'{"item": "apple"}', {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{url}/carts/user-{cart}", body, headers)
    while True:
        began_s = time.monotonic()
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
                reply = response.read().decode()
        except OSError as error:
            reply = repr(error)
        os.write(1, f"{cart} {time.monotonic() - began_s:.2f} {reply}\n".encode())
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    for each in range(CARTS):
        threading.Thread(target=keep_adding, args=(sys.argv[1], each)).start()
    signal.pause()
