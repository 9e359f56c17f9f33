"""Which ends of a worker's stream prove that it has stopped, over real connections.

The stub's lease never ends, so an epoch is released only on such a proof.
"""

from contextlib import AsyncExitStack
from operator import methodcaller

import pytest

from parti_proto import app_pb2
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.app_api.stream_frames import (
    WORKER,
    data_frame,
    frame_stream_address,
    hello_frame,
)
from tests.parti_sidecar.raw_streams import RawStream
from tests.parti_sidecar.stub_sidecar import FakeCluster
from tests.support.waiting import until

HELLO = app_pb2.WorkerFrame(
    hello=app_pb2.Hello(protocol_version=1, name="w", credits=8, partition_credits=8)
)


class Scene:
    """A sidecar whose first worker gets partition 0, and then does only what the test says."""

    def __init__(self, cluster, client, stack):
        self.cluster, self.client, self.stack = cluster, client, stack
        self.sidecar = cluster.nodes[0].sidecar
        self.departures = []
        self.owner = self.sidecar.router._owner

    async def socket_worker(self):
        address = await frame_stream_address(self.client)
        stream = await self.stack.enter_async_context(RawStream(address))
        await stream.introduce(hello_frame(WORKER, HELLO))
        return stream

    async def grpc_worker(self):
        call = self.client.open("Worker.Attach")
        await call.write(HELLO)
        await call.read()
        return call

    async def assign(self):
        self.cluster.grant(0, self.sidecar)
        await until(self.owner.current.loading, "the assignment is sent")

    async def first_has_left(self):
        await until(lambda: self.departures, "the first worker leaves")

    @property
    def is_released(self):
        return any("released, epoch 1" in line for line in self.sidecar.router.event_log(0))


@pytest.fixture
async def scene(monkeypatch):
    cluster = FakeCluster()
    await cluster.start()
    history = cluster.nodes[0].sidecar.worker_history
    async with Client(cluster.nodes[0].bound.app) as client, AsyncExitStack() as stack:
        made = Scene(cluster, client, stack)
        monkeypatch.setattr(history, "left", lambda worker, *_: made.departures.append(worker))
        yield made
    await cluster.stop()
    history.close()


@pytest.mark.parametrize("attach", [Scene.socket_worker, Scene.grpc_worker])
async def test_a_frozen_worker_that_is_replaced_keeps_its_epoch(scene, attach):
    first = await attach(scene)
    await scene.assign()
    await scene.socket_worker()
    await scene.first_has_left()
    assert not scene.is_released
    if isinstance(first, RawStream):
        first.stop_sending()
        await until(lambda: scene.is_released, "the end of its connection ends the wait")


async def test_a_worker_that_is_dropped_for_a_bad_frame_keeps_its_epoch(scene):
    first = await scene.socket_worker()
    await scene.assign()
    await first.send(data_frame(HELLO))
    await scene.first_has_left()
    await scene.socket_worker()
    assert not scene.is_released
    first.reset()
    await until(lambda: scene.is_released, "the end of its connection ends the wait")


@pytest.mark.parametrize(
    ("attach", "end"),
    [
        (Scene.socket_worker, RawStream.stop_sending),
        (Scene.socket_worker, RawStream.reset),
        (Scene.grpc_worker, methodcaller("cancel")),
    ],
)
async def test_a_worker_that_has_ended_its_stream_costs_no_wait(scene, attach, end):
    first = await attach(scene)
    await scene.assign()
    end(first)
    await scene.first_has_left()
    await scene.socket_worker()
    assert scene.is_released
