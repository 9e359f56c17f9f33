"""The stream port of members: its choice, and the warnings when it is unreachable."""

from __future__ import annotations

import logging
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from parti_common.net import link_health
from parti_common.net.addresses import split_address
from parti_shard.ids import MemberId
from parti_sidecar.config.settings import GrpcServer, SidecarConfig
from parti_sidecar.peer_api import outbound_links
from parti_sidecar.process.grpc_servers import ApiAddresses, ApiSettings
from tests.parti_sidecar.stub_sidecar import ANY_PORTS, FakeCluster
from tests.support.relay import Relay
from tests.support.waiting import until

TWO = MemberId(2)
FRAMED = ApiSettings(peer_server=GrpcServer.GRPCIO)


@pytest.mark.parametrize(
    ("settings", "usual"),
    [
        ({}, ""),  # many sidecars on one machine
        ({"peer_address": "10.0.0.1:5101"}, "10.0.0.1:5104"),
        ({"peer_address": "[::]:6101"}, "[::]:5104"),
        ({"peer_address": "10.0.0.1:0"}, ""),
        ({"peer_address": "10.0.0.1:5101", "admin_address": "127.0.0.1:5104"}, ""),
        ({"peer_stream_address": "10.0.0.1:7000"}, ""),
    ],
)
def test_the_default_stream_port_depends_on_the_other_addresses(
    settings: dict[str, str], usual: str
) -> None:
    config = SidecarConfig(data_dir=Path("unused"), **settings)  # type: ignore[arg-type]
    assert config.preferred_stream_address == usual


async def test_another_port_is_used_if_the_default_is_taken() -> None:
    cluster = FakeCluster()
    node = cluster.nodes[0]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        await node.start(_with_usual(port))
        assert split_address(node.bound.peer_streams)[1] not in (0, port)
        await node.stop()
    await node.start(_with_usual(port))
    assert node.bound.peer_streams == f"127.0.0.1:{port}"
    await node.stop()


def _with_usual(port: int) -> ApiAddresses:
    return replace(ANY_PORTS, usual_peer_streams=f"127.0.0.1:{port}")


@pytest.fixture
async def firewall() -> AsyncIterator[tuple[FakeCluster, int]]:
    """Yield members that advertise a closed port for their streams."""
    with socket.socket() as shut:
        shut.bind(("127.0.0.1", 0))  # and does not listen
        port = shut.getsockname()[1]
        cluster = FakeCluster(count=2)
        await cluster.start(replace(FRAMED, advertise_stream_port=port))
        yield cluster, port
        await cluster.stop()


async def test_streams_that_cannot_be_reached_are_named_at_both_ends(
    firewall: tuple[FakeCluster, int],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(link_health, "UNREACHABLE_AFTER_MS", 100)
    cluster, port = firewall
    one = cluster.nodes[0].sidecar
    links = one.links
    assert links is not None

    def told() -> bool:
        links.send(TWO, [b"x"], [])  # a link redials only when it has something to send
        return len(warnings()) == 2

    def warnings() -> list[logging.LogRecord]:
        return [record for record in caplog.records if "cannot reach" in record.message]

    with caplog.at_level(logging.WARNING):
        await until(told, "both warnings")
    assert all(f"127.0.0.1:{port}" in str(vars(record)) for record in warnings())
    assert {record.message.split()[0] for record in warnings()} == {"cannot", "a"}


async def test_a_member_that_no_peer_dials_back_logs_a_warning(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(outbound_links, "UNREACHED_S", 0.01)
    cluster = FakeCluster(count=2)
    await cluster.start()
    try:
        links = cluster.nodes[0].sidecar.links
        assert links is not None
        links.send(TWO, [b"x"], [])
        await until(lambda: "no other member has reached" in caplog.text, "the warning")
    finally:
        await cluster.stop()
    (told,) = (record for record in caplog.records if "has reached" in record.message)
    assert cluster.nodes[0].bound.peer in str(vars(told))


@pytest.mark.usefixtures("connections_end")
async def test_a_port_that_is_mapped_outside_can_be_advertised() -> None:
    """As behind a NAT, peers dial a different port from the one that is bound."""
    cluster = FakeCluster(count=2)
    async with Relay() as outside:
        await cluster.start(replace(FRAMED, advertise_stream_port=outside.port))
        one, two = (node.sidecar for node in cluster.nodes)
        outside.target = split_address(cluster.nodes[1].bound.peer_streams)[1]
        assert one.links is not None
        one.links.send(TWO, [b"x"], [])
        await until(lambda: two.peer_frames, "the frame")
        await cluster.stop()
