"""A message that its worker never read cannot have killed it, so it makes no partition suspect."""

import asyncio
import socket
from unittest.mock import Mock

import pytest
import uvloop

from parti_common.streams.frame_stream import FrameStream
from parti_common.streams.framing import FrameKind
from parti_proto import app_pb2
from parti_sidecar.app_api.stream_transports import SocketWire
from parti_sidecar.app_api.worker_stream import AttachedWorker
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.rpc.socket_errors import TO_APPLICATIONS
from tests.parti_shard import router_fakes


class User:
    """Connects a wire to its stream, as the listener does."""

    wire = None

    def connected(self, stream):
        pass

    def take(self):
        return self.wire.take()

    def ended(self, error):
        self.wire.close()


async def suspects_after(steps):
    """Run the steps on a real socket, whose other end is a worker with three young partitions."""
    bench, user = router_fakes.make_bench(), User()
    bench.attach()
    for partition in range(3):
        bench.serve(partition)
    sidecar = Mock(now_ms=lambda: bench.now_ms, new_worker_id=lambda: router_fakes.WORKER)
    sidecar.member = None
    stream = FrameStream(user, TO_APPLICATIONS, bytes_max=1_000)
    user.wire = SocketWire(stream, app_pb2.WorkerFrame)
    worker = AttachedWorker(sidecar, bench.router, RpcMeter(), Mock(), user.wire, app_pb2.Welcome())
    user.wire.carry(worker, packed=False)
    user.wire.greeting()
    ours, theirs = socket.socketpair()
    with theirs:
        await asyncio.get_running_loop().create_unix_connection(lambda: stream, sock=ours)
        actions = {
            "reads": lambda: theirs.recv(1 << 16, socket.MSG_DONTWAIT),
            "dies": theirs.close,
            "breaks": lambda: stream.connection_lost(TimeoutError()),
            "ping": lambda: stream.send_frame(FrameKind.PING),
        }
        for number, step in enumerate(steps.split()):
            if step in actions:
                actions[step]()
            else:
                bench.send(router_fakes.send(b"x", partition=int(step), first=number + 1))
                stream.flush()
        await asyncio.wait_for(stream.closed, 10)
        stream.transport.abort()
    return sorted(each.partition for each in bench.router.suspects(bench.now_ms))


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
@pytest.mark.parametrize(
    ("steps", "suspects"),
    [
        ("1 dies", []),
        ("dies 1", []),
        ("1 reads dies", [1]),
        ("1 reads 2 dies", [1]),
        ("1 reads 1 dies", [1]),
        ("1 reads dies 2", [1]),
        ("1 reads ping dies", [1]),
        ("1 reads breaks", [1]),
        ("1 2 dies", [1]),  # nobody can tell how much was left unread
    ],
)
def test_only_a_message_that_was_certainly_unread_is_no_evidence(new_loop, steps, suspects):
    assert asyncio.run(suspects_after(steps), loop_factory=new_loop) == suspects
