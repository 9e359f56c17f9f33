"""A plain HTTP server that exits at SIGTERM, for the gateway's scenario.

`python -m tests.kube.app.cart_server` answers `POST /carts/KEY`. It fails a request unless the
gateway has added the key and an epoch. SIGUSR1 switches the probe `GET /ready` between passing and
failing, and SIGUSR2 the probe `GET /alive`. `GET /carts/KEY/events` is an endless stream of
consecutive ids.
"""

import itertools
import os
import signal
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

failing: set[str] = set()  # paths of probes


class Carts(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        routed = self.path == f"/carts/{self.headers['Parti-Key']}" and self.headers["Parti-Epoch"]
        self.answer(200 if routed else 421)

    def do_GET(self):
        if self.path.endswith("/events"):
            self.stream_events()
        else:
            self.answer(503 if self.path in failing else 200)

    def stream_events(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        with suppress(OSError):
            for number in itertools.count(int(self.headers["Last-Event-ID"]) + 1):
                self.wfile.write(b"id: %d\ndata: apple\n\n" % number)
                time.sleep(0.5)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_arguments):
        pass


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    signal.signal(signal.SIGUSR1, lambda *_: failing.symmetric_difference_update(["/ready"]))
    signal.signal(signal.SIGUSR2, lambda *_: failing.symmetric_difference_update(["/alive"]))
    ThreadingHTTPServer(("", int(os.environ["PORT"])), Carts).serve_forever()
