"""A plain gRPC server that exits at SIGTERM, and its clients, which print each outcome.

`python -m tests.kube.app.grpc_carts` serves. With `add ADDRESS` it makes unary calls without
retries. With `watch ADDRESS` it follows streams of consecutive numbers, and reopens them.
"""

import itertools
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

CARTS, WATCHED = 50, 6
TIMEOUT_S = 30.0
OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]


def serve() -> None:
    def add(_request, context):
        return dict(context.invocation_metadata())["parti-key"].encode()

    def watch(request, _context):
        for number in itertools.count(int(request) + 1):
            yield b"%d" % number
            time.sleep(0.5)

    methods = {
        "Add": grpc.unary_unary_rpc_method_handler(add),
        "Watch": grpc.unary_stream_rpc_method_handler(watch),
    }
    handler = grpc.method_handlers_generic_handler("shop.Carts", methods)
    server = grpc.server(ThreadPoolExecutor(32), [handler])
    server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
    server.start()
    server.wait_for_termination()


def add_for_ever(channel: grpc.Channel) -> None:
    add = channel.unary_unary("/shop.Carts/Add")
    for number in itertools.count():
        key = f"user-{number % CARTS}"
        try:
            reply = add(b"apple", metadata=[("x-cart", key)], timeout=TIMEOUT_S)
            outcome = "ok" if reply == key.encode() else repr(reply)
        except grpc.RpcError as error:
            outcome = f"{error.code().name}: {error.details()}"
        sys.stdout.write(outcome + "\n")
        time.sleep(0.05)


def follow(channel: grpc.Channel, key: str) -> None:
    watch, last = channel.unary_stream("/shop.Carts/Watch"), 0
    while True:
        try:
            for reply in watch(b"%d" % last, metadata=[("x-cart", key)]):
                before, last = last, int(reply)
                sys.stdout.write(f"ok {key}\n" if last == before + 1 else f"{before}, {last}\n")
            outcome = "the stream looks complete"
        except grpc.RpcError as error:
            is_cut = error.code() is grpc.StatusCode.UNAVAILABLE
            outcome = "reconnected" if is_cut else f"{error.code().name}: {error.details()}"
        sys.stdout.write(outcome + "\n")
        time.sleep(1.0)


def main(role: str = "serve", address: str = "") -> None:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    if role == "serve":
        serve()
    elif role == "add":
        add_for_ever(grpc.insecure_channel(address, OPTIONS))
    else:
        channel = grpc.insecure_channel(address, OPTIONS)
        for number in range(WATCHED):
            threading.Thread(target=follow, args=[channel, f"user-{number}"]).start()
        signal.pause()


if __name__ == "__main__":
    main(*sys.argv[1:])
