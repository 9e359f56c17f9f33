"""A worker that dies while it loads partition 3, in the step that the file `fatal` names.

`python loading_worker.py KIND FOLDER`, where KIND is `sdk`, `http` or `grpc` (without an SDK).
Each death adds a line to the file `deaths`.
"""

import os
import queue
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc

import parti
from parti_proto import app_pb2, app_pb2_grpc

FATAL = 3
KIND, FOLDER = sys.argv[1], Path(sys.argv[2])


def reach(step, partition):
    fatal = FOLDER / "fatal"
    if partition == FATAL and fatal.exists() and fatal.read_text() == step:
        with (FOLDER / "deaths").open("a") as deaths:
            deaths.write("died\n")
        os._exit(9)


async def prepare(partition):
    reach("preparing", partition)


async def load(partition, *_):
    reach("starting", partition)


async def handle(message):
    reach("in_first_call", message.partition)
    return b"ok"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        step = "preparing" if self.path.endswith("/prepare") else "in_first_call"
        steps = {"PUT": "starting", "POST": step}
        reach(steps.get(self.command), int(self.headers.get("Parti-Partition", -1)))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_PUT = do_POST = do_DELETE = respond  # noqa: N815


def serve_without_sdk():
    stub = app_pb2_grpc.WorkerStub(grpc.insecure_channel(os.environ["PARTI_ADDRESS"]))
    frames = queue.Queue()
    hello = app_pb2.Hello(protocol_version=1, name="plain", credits=8, partition_credits=1)
    frames.put(app_pb2.WorkerFrame(hello=hello))
    for frame in stub.Attach(iter(frames.get, None), wait_for_ready=True):
        answer = app_pb2.WorkerFrame()
        for each in frame.assign:
            reach("starting", each.partition)
            answer.started.add(partition=each.partition, epoch=each.epoch)
        for message_id in frame.deliver.id:
            answer.results.id.append(message_id)
            answer.results.payload.append(b"ok")
        for each in (*frame.cancel, *frame.revoke):
            answer.released.add(partition=each.partition, epoch=each.epoch)
        frames.put(answer)


if KIND == "grpc":
    serve_without_sdk()
elif KIND == "http":
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
else:
    parti.Worker(handle, prepare=prepare, on_assigned=load).run_forever()
