"""A plain HTTP server that exits at SIGTERM, for the gateway's scenario.

`python -m tests.kube.app.cart_server` answers `POST /carts/KEY`. It fails a request unless the
gateway has added the key and an epoch. `GET /NAME` is a probe, which fails while the file
`not-NAME` exists in `MARKERS`.
"""

from __future__ import annotations

import os
import signal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MARKERS = "/tmp"  # a folder of the container


class Carts(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        routed = self.path == f"/carts/{self.headers['Parti-Key']}" and self.headers["Parti-Epoch"]
        self.answer(200 if routed else 421)

    def do_GET(self):
        self.answer(503 if Path(MARKERS, f"not-{self.path[1:]}").exists() else 200)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_arguments):
        pass


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    ThreadingHTTPServer(("", int(os.environ["PORT"])), Carts).serve_forever()
