"""Detours between real servers: the relay's refusals, the tunnel's bytes, and moving links."""

import asyncio
import contextlib
import random
import socket
from types import SimpleNamespace

import grpc.aio
import pytest

from parti_common.net.addresses import join_address
from parti_common.net.credentials import load_credentials
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_common.tasks import stop_tasks
from parti_proto import app_pb2, peer_pb2, peer_pb2_grpc
from parti_shard import detours
from parti_shard.errors import PartiError, Reason, refuse
from parti_shard.ids import MemberId
from parti_sidecar.config.connections import Connections
from parti_sidecar.peer_api import detour_driver, entrances, forward_link, raft_link, relay
from parti_sidecar.peer_api.detour_driver import keep_detours
from parti_sidecar.peer_api.dialling import HELLO_KEY, ask_port
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.process.grpc_servers import ApiSettings
from parti_sidecar.tls.listeners import TlsListeners
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats
from tests.parti_common.streams.stream_harness import on_uvloop
from tests.parti_sidecar.api_clients import LIMIT_S, Client, EchoWorker, ends_with
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster
from tests.support.certificates import authority, folder
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("patient_dials", "connections_end")

ORIGIN, TARGET, RELAY = map(MemberId, (1, 2, 3))


@pytest.fixture(autouse=True)
def quick_planner(monkeypatch):
    for name in ("REFUSED_PAUSE_MS", "NEXT_WAY_AFTER_MS", "RETURN_PROBE_EVERY_MS"):
        monkeypatch.setattr(detours, name, 10)
    monkeypatch.setattr(detours, "PROBES_TO_RETURN", 2)
    monkeypatch.setattr(detour_driver, "POLL_S", 0.01)


class Rig:
    """Three members. The target's gateway port is a server whose connections the test gets."""

    def __init__(self, stack):
        self.stack, self.cluster = stack, FakeCluster(count=3)
        self.origin, self.target, self.relay = (node.sidecar for node in self.cluster.nodes)
        self.detours = self.origin.locator.detours
        self.at_gateway = asyncio.Queue()
        unused = stack.enter_context(socket.socket())
        unused.bind(("127.0.0.1", 0))
        self.refusing = join_address(*unused.getsockname())

    def close_later(self, writer):
        """Keep the writer until the test ends, since newer Pythons close one that is collected."""
        self.stack.callback(lambda: writer.transport.abort())  # noqa: PLW0108

    async def start(self, tls=lambda _member: None, **settings):
        def accepted(reader, writer):
            self.close_later(writer)
            self.at_gateway.put_nowait((reader, writer))

        server = await asyncio.start_server(accepted, "127.0.0.1", 0)
        self.stack.callback(server.close)
        self.gateway_port = server.sockets[0].getsockname()[1]
        self.stack.push_async_callback(self.cluster.stop)
        for node in self.cluster.nodes:
            me = node.sidecar.me
            port = self.gateway_port if me == TARGET else 0
            await node.start(
                settings=ApiSettings(gateway_port=port, tls_listeners=tls(me), **settings)
            )
            node.sidecar.locator.local = LocalPeer(CLUSTER, me, node.bound.peer)
        self.addresses = {node.sidecar.me: node.bound.peer for node in self.cluster.nodes}
        for sidecar in (self.origin, self.target, self.relay):
            sidecar.addresses = dict(self.addresses)
            self.cluster.open_session(sidecar)
        driver = asyncio.create_task(keep_detours(self.origin, self.origin.locator))
        self.stack.push_async_callback(stop_tasks, (driver,))
        await until(lambda: self.detours.planner)

    async def cut(self):
        """Let new connections from the origin to the target fail, and wait for the detour."""
        self.origin.addresses[TARGET] = self.refusing
        self.detours.link_failed(TARGET)
        await until(lambda: self.detours.address(TARGET), "a detour")
        return self.detours.entrances[TARGET]

    async def connect(self, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        self.close_later(writer)
        return reader, writer

    async def tunnel(self, credentials=None, cluster=CLUSTER, caller=ORIGIN, **hello):
        """Open a tunnel at the relay with grpcio's client."""
        channel = open_channel(self.addresses[RELAY], Purpose.CALLS, credentials)
        stub = peer_pb2_grpc.PeerStreamsStub(await self.stack.enter_async_context(channel))
        handshake = LocalPeer(cluster, caller, "").handshake(RELAY)
        hello = {"target": TARGET, "to_gateway": True} | hello
        body = peer_pb2.StreamHello(handshake=handshake, **hello).SerializeToString()
        call = stub.Tunnel(metadata=[(HELLO_KEY.decode(), body)], timeout=LIMIT_S)
        await call.initial_metadata()
        return call


@contextlib.asynccontextmanager
async def started(**settings):
    async with contextlib.AsyncExitStack() as stack:
        rig = Rig(stack)
        await rig.start(**settings)
        yield rig


@pytest.mark.parametrize(
    ("settings", "hello", "reason", "text"),
    [
        ({}, {"cluster": "other"}, Reason.WRONG_CLUSTER, "other"),
        ({}, {"caller": 0x77}, Reason.UNKNOWN_MEMBER, "caller 0000000000000077"),
        ({}, {"target": 0x77}, Reason.UNKNOWN_MEMBER, "target 0000000000000077"),
        ({}, {"target": 0}, Reason.UNKNOWN_MEMBER, "target 0000000000000000"),
        ({}, {"target": ORIGIN}, Reason.CONNECTION_LOST, "no gateway"),
        ({"detours": False}, {}, Reason.INVALID_ARGUMENT, "detours is false"),
    ],
)
async def test_a_tunnel_is_refused_with_its_reason(settings, hello, reason, text):
    async with started(**settings) as rig:
        failure = await ends_with(await rig.tunnel(**hello))
        assert (failure.reason, text in failure.message) == (reason, True), failure
        assert rig.at_gateway.empty()


async def test_a_member_without_detours_refuses_the_probe_of_one():
    async with started(detours=False) as rig:
        request = rig.origin.locator.plain_request(TARGET)
        await ask_port(rig.addresses[TARGET], request, timeout_s=LIMIT_S)
        request.seeks_detour = True
        with pytest.raises(PartiError, match="detours is false"):
            await ask_port(rig.addresses[TARGET], request, timeout_s=LIMIT_S)


async def test_a_relay_dials_no_address_at_which_the_target_has_not_answered():
    async with started() as rig:
        rig.target.refusal = rig.relay.check_handshake(LocalPeer("other", 1, "").handshake(RELAY))
        failure = await ends_with(await rig.tunnel())
        assert "cannot reach member 0000000000000002" in failure.message
        assert rig.at_gateway.empty()


async def test_a_handshake_that_fails_after_a_caller_has_left_logs_no_error(monkeypatch, caplog):
    async def fail(*_):
        await may_fail.wait()
        refuse(Reason.CONNECTION_LOST, "no answer")

    may_fail = asyncio.Event()
    async with started() as rig:
        monkeypatch.setattr(rig.relay.locator, "ask_directly", fail)
        dial = relay.Relay(rig.relay, 2)._dial
        leaving, staying = (asyncio.create_task(dial(TARGET, None, to_gateway=True)) for _ in "ab")
        await asyncio.sleep(0)
        leaving.cancel()
        await asyncio.wait({leaving})
        may_fail.set()
        with pytest.raises(PartiError, match=r"cannot reach member .* no answer"):
            await staying
        assert not [record for record in caplog.records if record.name == "asyncio"]


async def test_a_tunnel_beyond_the_limit_is_refused_until_another_ends():
    async with started(connections=Connections(peer_streams=8)) as rig:
        first, _ = [await rig.tunnel() for _ in range(2)]
        failure = await ends_with(await rig.tunnel())
        assert (failure.reason, "2 tunnels" in failure.message) == (Reason.OVERLOADED, True)
        ends = [await rig.at_gateway.get() for _ in range(2)]
        await first.done_writing()
        await until(lambda: any(reader.at_eof() for reader, _ in ends))
        await (await rig.tunnel()).write(peer_pb2.TunnelBytes(data=b"x"))
        assert await (await rig.at_gateway.get())[0].read(1) == b"x"


async def test_a_relay_that_stops_waits_for_its_tunnels(monkeypatch):
    monkeypatch.setattr(relay, "MOVED_WITHIN_S", 10 * LIMIT_S)
    async with started() as rig:
        tunnel = await rig.tunnel()
        waiting = asyncio.create_task(rig.cluster.nodes[2].servers.tunnels_moved())
        await rig.at_gateway.get()
        await tunnel.write(peer_pb2.TunnelBytes(data=b"x"))
        assert not waiting.done()
        await tunnel.done_writing()
        await asyncio.wait_for(waiting, LIMIT_S)


@pytest.mark.slow
async def test_with_tls_the_relay_and_the_target_each_demand_a_members_certificate(tmp_path):
    ca, stats = authority(), {each: ListenerStats() for each in (ORIGIN, TARGET, RELAY)}
    member = folder(tmp_path / "member", ca)
    reader = load_credentials(folder(tmp_path / "reader", ca, role="reader"))
    async with started(tls=lambda me: TlsListeners(Tls(member), tmp_path, stats[me])) as rig:
        rig.origin.credentials = rig.relay.credentials = load_credentials(member)
        for refused in (reader, None):
            assert (await ends_with(await rig.tunnel(refused))).reason is Reason.CONNECTION_LOST
        assert (set(stats[RELAY].refused), rig.at_gateway.empty()) == ({"role", "plain"}, True)
        entrance, request = await rig.cut(), rig.origin.locator.plain_request(TARGET)
        for refused in (reader, None):
            with pytest.raises(PartiError):
                await ask_port(entrance.address, request, refused)
        assert set(stats[TARGET].refused) == {"role", "plain"}


async def test_the_locator_hands_out_the_detour_and_its_name():
    async with started() as rig:
        entrance, locator = await rig.cut(), rig.origin.locator
        address, reply = await locator.ask_port(locator.plain_request(TARGET), LIMIT_S)
        assert (address, reply.gateway_port) == (entrance.address, entrance.gateway_port)
        assert await locator.address_for_call(TARGET, LIMIT_S) == entrance.address
        assert rig.detours.by_name(rig.origin.table.members) == {"m2": "m3"}


async def test_a_detour_that_fails_is_logged_as_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(detours, "CHECK_AGAIN_MS", 0)
    async with started() as rig:
        await rig.cut()
        rig.origin.addresses[RELAY] = rig.refusing
        rig.detours.link_failed(TARGET)
        await until(lambda: not rig.detours.entrances)
        assert "a detour has failed" in caplog.text


async def test_an_attempt_on_the_direct_path_ends_when_a_detour_begins():
    async with started() as rig:
        silent = rig.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        rig.origin.addresses[TARGET] = join_address(*silent.getsockname())
        locator = rig.origin.locator
        attempt = asyncio.create_task(locator.ask_port(locator.plain_request(TARGET), LIMIT_S))
        await asyncio.sleep(0)
        await rig.cut()
        with pytest.raises(PartiError, match="a detour has begun"):
            await attempt


async def test_a_detour_closes_connections_beyond_its_limit(monkeypatch, caplog):
    async with started() as rig:
        port = (await rig.cut()).gateway_port
        monkeypatch.setattr(entrances, "CONNECTIONS_MAX", 1)
        await rig.connect(port)
        await rig.at_gateway.get()
        assert await (await rig.connect(port))[0].read() == b""
        assert "limit of connections" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("direction", ["to the target", "back"])
@on_uvloop
async def test_a_tunnel_slows_a_writer_down_and_delivers_all_before_it_closes(
    direction, monkeypatch
):
    monkeypatch.setattr(relay, "TO_MEMBERS", SimpleNamespace(unconfirmed_ms=0))  # a slow test waits
    piece = random.Random(1).randbytes(1 << 20)
    async with started() as rig:
        near = await rig.connect((await rig.cut()).gateway_port)
        far = await rig.at_gateway.get()
        (_, writer), (reader, _) = (near, far) if direction == "to the target" else (far, near)
        pieces = 0
        with contextlib.suppress(TimeoutError):
            while pieces < 100:
                writer.write(piece)
                pieces += 1
                await asyncio.wait_for(writer.drain(), 0.2)
        assert pieces < 40, "the kernel's buffers of three connections hold less"
        writer.close()
        assert await asyncio.wait_for(reader.read(), LIMIT_S) == piece * pieces


@pytest.mark.slow
@on_uvloop
async def test_the_raft_link_moves_to_a_detour_and_back_without_a_loss(monkeypatch):
    monkeypatch.setattr(raft_link, "SUCCESSOR_HOLD_S", LIMIT_S)
    async with started() as rig:
        sent, links = [], rig.origin.links

        def received():
            return [message for _, raft, _ in rig.target.peer_frames for message in raft]

        async def send_until(condition):
            while not condition():
                sent.append(b"%d" % len(sent))
                links.send(TARGET, sent[-1:], [])
                await asyncio.sleep(0.001)

        async with asyncio.timeout(LIMIT_S):
            await send_until(received)
            await asyncio.gather(rig.cut(), send_until(lambda: links.stats.opened == 2))
            assert links._frames[TARGET]._detour
            rig.origin.addresses[TARGET] = rig.addresses[TARGET]
            await send_until(lambda: links.stats.opened == 3)
        await until(lambda: len(received()) >= len(sent))
        assert (received(), links.stats.failed, rig.origin.unreachable) == (sent, 0, [])
        assert not rig.detours.entrances
        await until(lambda: not rig.cluster.nodes[2].servers._relay._targets, "no tunnel is left")


async def test_the_raft_link_keeps_its_stream_while_the_new_path_fails():
    async with started() as rig:
        links = rig.origin.links
        await rig.cut()
        links.send(TARGET, [b"first"], [])
        await until(lambda: rig.target.peer_frames)
        rig.detours.planner = None  # so that the failure starts no search
        entrance = rig.detours.entrances[TARGET]
        entrance.address = rig.refusing
        links._reroute(TARGET)
        await until(lambda: links.stats.failed)
        links.send(TARGET, [b"second"], [])
        await until(lambda: len(rig.target.peer_frames) == 2)
        assert (links.stats.opened, rig.origin.unreachable) == (1, [])


async def with_a_running_call(rig):
    """Return the target's worker, which holds its replies, a function that calls it, and a call."""
    enter = rig.stack.enter_async_context
    near, far = [await enter(Client(node.bound.app)) for node in rig.cluster.nodes[:2]]
    worker = EchoWorker(far, answers=False)
    rig.stack.push_async_callback(worker.stop)
    await until(lambda: worker.welcome)
    rig.cluster.grant(0, rig.target)

    async def call(payload):
        request = app_pb2.SendRequest(partition=0, payload=payload)
        return (await near.open("Router.Send", request)).payload

    running = asyncio.create_task(call(b"slow"))
    await until(lambda: worker.delivered)
    return worker, call, running


@pytest.mark.slow
@on_uvloop
async def test_the_forward_link_moves_to_a_detour_and_back_while_a_call_runs():
    async with started() as rig, asyncio.timeout(LIMIT_S):
        worker, call, running = await with_a_running_call(rig)
        worker.answers, sent, stats = True, [b"slow"], rig.origin.links.stats
        tunnels = rig.cluster.nodes[2].servers._relay._targets

        async def call_until(condition):
            while not condition():
                sent.append(b"%d" % len(sent))
                assert await call(sent[-1]) == sent[-1]

        await asyncio.gather(rig.cut(), call_until(lambda: stats.opened == 2))
        assert tunnels
        rig.origin.addresses[TARGET] = rig.addresses[TARGET]
        await call_until(lambda: stats.opened == 3 and not tunnels)
        await worker.answer_all()
        assert (await running, worker.delivered, stats.failed) == (b"slow", sent, 0)


@pytest.mark.slow
async def test_the_forward_link_stays_while_the_new_path_fails_and_moves_later(monkeypatch):
    monkeypatch.setattr(forward_link, "RETRY_LAST_MS", 10)
    async with started() as rig:
        entrance, stats = await rig.cut(), rig.origin.links.stats
        worker, call, running = await with_a_running_call(rig)
        rig.detours.planner = None  # so that the failure starts no search
        entrance.address = rig.refusing
        rig.detours.changed(TARGET)
        await until(lambda: stats.failed)
        worker.answers = True
        assert (await call(b"meanwhile"), stats.opened) == (b"meanwhile", 1)
        entrance.address = rig.addresses[TARGET]
        await until(lambda: stats.opened == 2)
        await worker.answer_all()
        assert await running == b"slow"


@pytest.mark.slow
async def test_a_stream_that_the_owner_has_forgotten_is_not_continued():
    async with started() as rig:
        worker, call, running = await with_a_running_call(rig)
        rig.origin.links._forwards[TARGET]._stream.token = b"of an earlier process"
        rig.cluster.nodes[1].servers._members._newest.clear()  # its connection stays open
        await rig.cut()
        with pytest.raises(grpc.aio.AioRpcError, match="the stream to the owner broke"):
            await running
        await worker.answer_all()
        assert await call(b"next") == b"next"


@pytest.mark.parametrize("iterations", range(12))
async def test_a_member_that_stops_during_a_search_leaves_no_port_open(iterations, monkeypatch):
    loop, servers = asyncio.get_running_loop(), []
    start_serving = asyncio.Server._start_serving

    def record(server):
        servers.append(server)
        start_serving(server)

    monkeypatch.setattr(asyncio.Server, "_start_serving", record)
    entrance = entrances.Entrance(RELAY, lambda *_: None)
    opening = loop.create_task(entrance.open())
    for _ in range(iterations):
        await asyncio.sleep(0)
    await stop_tasks((opening,))
    entrance.close()
    await until(lambda: not any(server.is_serving() for server in servers))


async def test_a_stopping_member_closes_a_connection_to_its_detour():
    entrance = entrances.Entrance(RELAY, lambda *_: None)
    with contextlib.closing(entrance):
        await entrance.open()
        reader, writer = await asyncio.open_connection("127.0.0.1", entrance.gateway_port)
        with contextlib.closing(writer):
            assert await asyncio.wait_for(reader.read(), LIMIT_S) == b""
