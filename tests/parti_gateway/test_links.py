"""Which peers may open a link, its congestion, and WebSockets through a change of certificates."""

import asyncio
import socket

import msgspec
import pytest

from parti_common.net.link_health import BREAKS_MIN, STABLE_AFTER_MS, UNREACHABLE_AFTER_MS
from parti_gateway import control
from parti_gateway.limits import BURST_BYTES_MAX, WINDOW_BYTES
from parti_gateway.links import frames, outbound, socket_link
from parti_gateway.links.frames import LOCAL, REFUSE, VERSION, Batch, Hello, Open
from parti_gateway.links.link import LocalLink
from parti_gateway.packets import PacketReader, packet
from parti_sidecar.gateway.tls_network import TlsNetwork
from parti_sidecar.tls.reloading import Tls
from tests.parti_gateway.rig import empty_rig
from tests.parti_gateway.wire import CLOSE, Peer, frame, request
from tests.support.certificates import authority, folder

pytestmark = pytest.mark.usefixtures("connections_end")


def encoded(message) -> bytes:
    return packet(msgspec.msgpack.encode(message))


async def dial(rig) -> Peer:
    rig.peers.append(await Peer.connect(f"127.0.0.1:{rig.owner.link_port}"))
    return rig.peers[-1]


@pytest.mark.parametrize(
    "opening",
    [
        encoded(Hello(VERSION + 1, "test", 0, 2)),
        encoded(Hello(VERSION, "other", 0, 2)),
        encoded(Hello(VERSION, "test", 1, 2)),
        encoded(Hello(VERSION, "test", 0, 1)),
        request("/docs/a"),
    ],
)
async def test_a_link_for_another_version_cluster_or_member_is_closed(rig, opening):
    peer = await dial(rig)
    peer.send(opening)
    assert (await peer.ending())[0] == b""


async def test_a_peer_that_sends_no_handshake_is_closed(rig, monkeypatch):
    monkeypatch.setattr(socket_link, "HANDSHAKE_S", 0.01)
    peer = await dial(rig)
    assert (await peer.ending())[0] == b""


async def test_an_owner_that_answers_no_handshake_is_dialled_again(rig, monkeypatch, caplog):
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as patch:
        patch.setattr(outbound, "HANDSHAKE_S", 0.01)
        patch.setattr(rig.owner, "link_port", silent.getsockname()[1])
        await rig.origin.send("/docs/a")
        await rig.until(lambda: "gateway link failed" in caplog.text)
    await rig.advance(outbound.REDIALS.first_ms)
    await rig.owner.receive()


async def test_an_owner_without_a_gateway_port_is_logged_and_asked_less_often(
    rig, monkeypatch, caplog
):
    links = rig.origin.gateway.dispatcher.links
    with monkeypatch.context() as patch:
        patch.setattr(rig.owner, "link_port", 0)
        await rig.origin.send("/docs/a")
        for count, (waited_ms, pause_ms) in enumerate([(0, 250), (250, 500), (500, 1_000)], 1):
            await rig.advance(waited_ms)
            await rig.until(lambda count=count: links._failures.get(2) == count)
            assert links._dial_at_ms[2] == rig.origin.gateway.context.now_ms() + pause_ms
    assert caplog.text.count("gateway link failed") == 1
    await rig.advance(1_000)
    await rig.owner.receive()


def failing_links(rig) -> dict[int, str]:
    return rig.origin.gateway.take_report().failing_links


async def dial_in_vain(rig, *pauses_ms: int) -> None:
    """Let the origin, which has no request, fail to dial the owner after each pause."""
    gateway = rig.origin.gateway
    links, port, rig.owner.link_port = gateway.dispatcher.links, rig.owner.link_port, 0
    for pause_ms in pauses_ms:
        await rig.advance(pause_ms)
        links.want(2, gateway.context.now_ms())
        await rig.until(lambda: not links._dials)
    rig.owner.link_port = port


@pytest.mark.parametrize("end", ["the network", "the session"])
async def test_a_link_that_cannot_be_opened_is_reported_until_that_ends(rig, end):
    await dial_in_vain(rig, 0, UNREACHABLE_AFTER_MS // 2, UNREACHABLE_AFTER_MS // 2)
    assert failing_links(rig)[2].startswith("cannot be opened (gateway: ")
    if end == "the network":
        await rig.advance(outbound.REDIALS.longest_ms)
    else:
        rig.origin.gateway.dispatcher.links.follow_sessions({})
    await rig.until(lambda: not failing_links(rig))


async def test_two_failed_dials_that_are_far_apart_are_not_reported(rig):
    await dial_in_vain(rig, 0, 2 * UNREACHABLE_AFTER_MS)
    assert not failing_links(rig)


async def test_a_link_that_keeps_breaking_is_reported_until_it_is_stable(rig):
    links = rig.origin.gateway.dispatcher.links
    for _ in range(BREAKS_MIN):
        assert not failing_links(rig)
        links.want(2, rig.origin.gateway.context.now_ms())
        await rig.until(lambda: 2 in links.up)
        links.up[2].close()
    await rig.advance(outbound.CHECK_MS)
    await rig.until(lambda: 2 in links.up)
    assert failing_links(rig)[2].startswith("keeps breaking (gateway: ")
    await rig.advance(STABLE_AFTER_MS)
    assert not failing_links(rig)


async def test_another_member_cannot_use_a_local_route(rig):
    peer, hello = await dial(rig), encoded(Hello(VERSION, "test", 0, 2))
    peer.send(hello)
    assert await peer.read(len(hello)) == hello
    peer.send(encoded(Batch([Open(1, LOCAL, 0, b"", 0, request("/docs/a"), True)], [])))
    refusal = encoded(Batch([], [(1, REFUSE, 0, b"")]))
    assert await peer.read(len(refusal)) == refusal


def test_packets_survive_every_cut():
    payloads = [b"", b"a", bytes(300)]
    data = b"".join(map(packet, payloads))
    for at in range(len(data)):
        reader = PacketReader()
        assert [bytes(each) for each in reader.feed(data[:at]) + reader.feed(data[at:])] == payloads


async def start_with_tls(rig, origin: Tls, owner: Tls) -> None:
    rig.origin = await rig.add(TlsNetwork(origin))
    rig.grant(await rig.add(TlsNetwork(owner)))


@pytest.mark.parametrize("mode", ["accept", "require"])
async def test_a_link_needs_tls_and_the_role_member(tmp_path, mode):
    ca = authority()
    role = "admin" if mode == "require" else "member"
    origin, owner = (
        Tls(folder(tmp_path / "a", ca, role=role, mode=mode)),
        Tls(folder(tmp_path / "b", ca)),
    )
    async with empty_rig() as rig:
        await start_with_tls(rig, origin, owner)
        await rig.origin.send("/docs/a")
        refused = rig.owner.gateway._network._listener._stats.refused
        await rig.until(lambda: refused["role" if mode == "require" else "plain"])
        assert rig.owner.accepted.empty()


@pytest.mark.slow
async def test_a_renewed_certificate_closes_no_websocket_but_a_removed_ca_does(tmp_path):
    ca, old_ca = authority(), authority("old")
    both = ca.certificate + old_ca.certificate
    origin, owner = (Tls(folder(tmp_path / name, ca, trusted=both)) for name in "ab")
    async with empty_rig() as rig:
        await start_with_tls(rig, origin, owner)
        client, server = await rig.websocket()
        for tls in (origin, owner):
            folder(tls.directory, ca, trusted=both)
            tls.reload_if_changed()
        await rig.websocket()
        assert len(rig.owner.gateway._inbound.up) == 1, "a renewal needs no new link"
        folder(origin.directory, old_ca, trusted=both)
        origin.reload_if_changed()
        await rig.websocket()
        assert len(rig.owner.gateway._inbound.up) == 2, "a new stream uses the other CA"
        for _ in range(2):
            await rig.advance(60_000)
        server.send(frame(b"still open"))
        assert (await client.read_frame())[1] == b"still open"

        folder(origin.directory, ca)
        origin.reload_if_changed()
        assert await client.read_frame() == (CLOSE, (1012).to_bytes(2, "big"))


async def test_a_burst_on_a_congested_link_pauses_the_streams_that_have_not_read_yet(rig):
    link, _ = LocalLink.pair(rig.origin.gateway.context)

    class End:
        is_paused = False

        def on_link_congestion(self):
            self.is_paused = link.is_congested
            if self.is_paused:
                link.blocked.append(self)

    link.ends = {stream: End() for stream in range(1_000)}
    read, queued_bytes = bytes(WINDOW_BYTES), 0
    for stream, end in link.ends.items():  # all sockets are ready in one iteration of the loop
        if not end.is_paused:
            link.send(stream, frames.DATA, 0, read)
            queued_bytes += len(read)
    assert BURST_BYTES_MAX < queued_bytes < 2 * BURST_BYTES_MAX
    await asyncio.sleep(0)
    assert not any(end.is_paused for end in link.ends.values())


async def test_the_sidecar_learns_of_failed_dials_and_broken_links_only(rig):
    links, failed = rig.origin.gateway.dispatcher.links, control.LinkFailed(2)
    await dial_in_vain(rig, 0)
    await rig.advance(outbound.REDIALS.longest_ms)
    links.want(2, rig.origin.gateway.context.now_ms())
    await rig.until(lambda: 2 in links.up)
    assert rig.origin.notices.count(failed) == 1
    links.up[2].close()
    assert rig.origin.notices.count(failed) == 2


@pytest.mark.parametrize("state", ["open", "dialling"])
async def test_after_a_reroute_the_owner_is_located_again_without_a_failure(rig, state):
    gateway = rig.origin.gateway
    links = gateway.dispatcher.links
    gateway.apply(control.Located(2, "127.0.0.1", rig.owner.link_port))
    if state == "open":
        await rig.until(lambda: 2 in links.up)
    old = links.up.get(2)
    gateway.apply(control.Reroute(2))
    links.want(2, gateway.context.now_ms())
    await rig.until(lambda: 2 in links.up)
    assert links.up[2] is not old
    assert old is None or old.is_up, "its running requests continue"
    assert rig.origin.notices.count(control.Locate(2)) == 1
    assert control.LinkFailed(2) not in rig.origin.notices
