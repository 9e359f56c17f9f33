"""A shedding server drops calls that have been queued for too long."""

from __future__ import annotations

import asyncio
import time

import grpc

from parti_common.net.grpc_transport import make_server


async def test_calls_that_waited_are_dropped_and_the_next_is_answered() -> None:
    async def echo(request: bytes, _context: object) -> bytes:
        return request

    server = make_server(patient=True, sheds=True)
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.unary_unary("/test/Echo")
            for blocked_s in (1.5, 5, 10):  # on a busy machine the calls may arrive late
                waiting = [call.future(b"", timeout=60) for _ in range(3)]
                time.sleep(blocked_s)  # noqa: ASYNC251 - an overloaded loop
                if any([await asyncio.to_thread(one.exception) for one in waiting]):
                    break
            assert {one.code() for one in waiting} != {grpc.StatusCode.OK}
            assert await asyncio.to_thread(call, b"next", timeout=60) == b"next"
    finally:
        await server.stop(None)
