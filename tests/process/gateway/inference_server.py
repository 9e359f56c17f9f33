"""A stand-in for llama.cpp's server, with its options and its handling of connections.

It responds with 503 while it loads. After each stream, it closes the connection without a header
that says so.
"""

import argparse
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOADED_AT_S = time.monotonic() + 4  # later than `parti dev up` waits for a worker
LAST_EVENT = b"data: [DONE]\n\n"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200 if time.monotonic() >= LOADED_AT_S else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        if time.monotonic() < LOADED_AT_S:
            self.do_GET()
            return
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.wfile.write(b"%x\r\n%b\r\n0\r\n\r\n" % (len(LAST_EVENT), LAST_EVENT))
        time.sleep(0.02)  # as a busy server, which closes a moment after its last write
        self.close_connection = True


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    for option in ("--model", "--parallel", "--port"):
        parser.add_argument(option, required=True)
    ThreadingHTTPServer(("127.0.0.1", int(parser.parse_args().port)), Handler).serve_forever()
