"""The worker container as a plain HTTP server that exits immediately on SIGTERM.

Run `python -m tests.kube.app.http_worker FOLDER`. It writes the same notes as `worker`.
"""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.process.recorder import Recorder, boottime_ns

WORK_S = 0.1  # long enough for a premature exit to interrupt requests


class Handler(BaseHTTPRequestHandler):
    """Records each message."""

    protocol_version = "HTTP/1.1"
    recorder: Recorder

    def do_POST(self) -> None:
        name = self.rfile.read(int(self.headers["Content-Length"])).decode().split()[0]
        partition, epoch = int(self.headers["Parti-Partition"]), int(self.headers["Parti-Epoch"])
        with self.recorder.inside(partition, epoch, name):
            time.sleep(WORK_S)
        self.send_response_only(204)
        self.end_headers()


class Server(ThreadingHTTPServer):
    """A server whose backlog fits all connections of the sidecar."""

    request_queue_size = 128


def main() -> None:
    """Serve until a signal comes."""
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    member = f"{os.environ['PARTI_POD_NAME']}.{boottime_ns()}"
    Handler.recorder = Recorder(Path(sys.argv[1]), member)
    Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()


if __name__ == "__main__":
    main()
