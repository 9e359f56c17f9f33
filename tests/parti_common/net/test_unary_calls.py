"""A closed channel releases its connection, however its call ended."""

import asyncio
import gc

import grpc
import grpc.aio
import pytest
from google.protobuf.empty_pb2 import Empty

from parti_common.net.grpc_transport import Purpose, bind, make_server, open_channel
from parti_common.net.unary_calls import call_unary


@pytest.fixture(autouse=True)
def no_garbage_collection():
    """The sidecar collects cycles rarely."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


def call_objects():
    """Count the calls that exist; each keeps its channel connected or dialling."""
    return sum(grpc.aio.UnaryUnaryCall in type(each).__mro__ for each in gc.get_objects())


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("refused", grpc.StatusCode.UNIMPLEMENTED),
        ("unreachable", grpc.StatusCode.UNAVAILABLE),
        ("late", grpc.StatusCode.DEADLINE_EXCEEDED),
        ("cancelled", None),
    ],
)
async def test_a_stored_failure_does_not_keep_its_call(ending, code):
    arrived = asyncio.Event()

    async def hang(_request, _context):
        arrived.set()
        await asyncio.Event().wait()

    handlers = dict.fromkeys(("late", "cancelled"), grpc.unary_unary_rpc_method_handler(hang))
    server = make_server()
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t.T", handlers)])
    address = bind(server, "127.0.0.1:0")
    await server.start()
    if ending == "unreachable":
        await server.stop(None)

    async def call():
        async with open_channel(address, Purpose.CALLS) as channel:
            timeout_s = 0.05 if ending == "late" else 30
            await call_unary(channel, f"/t.T/{ending}", Empty(), Empty, timeout_s)

    before, task = call_objects(), asyncio.create_task(call())
    if ending == "cancelled":
        await arrived.wait()
        task.cancel()
    await asyncio.wait([task])
    await server.stop(None)
    assert (None if task.cancelled() else task.exception().code()) is code
    assert call_objects() == before
