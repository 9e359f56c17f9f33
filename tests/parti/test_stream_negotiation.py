"""The SDK and a real sidecar agree on the cheapest socket and encoding that both have."""

import socket
import sys
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

import parti
from parti_common.streams.packed import is_packed
from parti_proto import stream_pb2
from parti_sidecar.app_api.stream_transports import Applications, SocketWire
from parti_sidecar.rpc.socket_listener import StreamListener
from tests.parti import real_sidecar


async def handle(message: parti.Message) -> bytes:
    if message.payload == b"fail":
        raise ValueError("as asked")
    return b"%b %b %r" % (message.key, message.payload, message.headers)


async def exchange(monkeypatch: pytest.MonkeyPatch) -> tuple[set[int], Counter[bool]]:
    """Send a few messages; return the streams' address families, and which frames were packed."""
    families: set[int] = set()
    frames: Counter[bool] = Counter()
    received = SocketWire.received

    def counting(wire: SocketWire, body: bytes) -> None:
        families.add(wire._carrier._transport.get_extra_info("socket").family)  # type: ignore[union-attr]
        frames[is_packed(body)] += 1
        received(wire, body)

    monkeypatch.setattr(SocketWire, "received", counting)
    async with (
        real_sidecar.sidecar(monkeypatch, lease_ttl_ms=20_000) as sidecar,
        parti.Worker(handle, sidecar.address, drain_timeout=0.1),
        parti.Client(sidecar.address) as client,
    ):
        reply = await client.send(key="k", payload="p", headers={"h": "ü"}, idempotent=True)
        assert reply.payload == b"k p {'h': '\\xfc'}"
        with pytest.raises(parti.HandlerFailed, match="as asked"):
            await client.send(partition=0, payload="fail")
        large = [parti.Outgoing(bytes([n]) * 40_000, partition=0) for n in range(5)]
        replies = await client.send_many(large)
        assert [each[0] for each in replies] == [b" %b {}" % each.payload for each in large]  # type: ignore[index, str-bytes-safe]
    return families, frames


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets")
async def test_streams_use_a_unix_socket_and_packed_frames(monkeypatch: pytest.MonkeyPatch) -> None:
    families, frames = await exchange(monkeypatch)
    assert (families, frames[True] >= 4) == ({socket.AF_UNIX}, True)


@pytest.mark.parametrize("name", ["", "parti-in-another-namespace"])
async def test_without_the_unix_socket_streams_use_tcp(
    monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    async def start_abstract(_listener: StreamListener) -> str:
        return name

    monkeypatch.setattr(StreamListener, "start_abstract", start_abstract)
    assert (await exchange(monkeypatch))[0] == {socket.AF_INET}


async def test_without_the_offer_in_the_hello_no_frame_is_packed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    parse: Callable[..., Any] = Applications.parse_hello

    def without_offer(applications: Applications, hello: bytes) -> Any:
        message = stream_pb2.AppStreamHello.FromString(hello)
        message.packed = False
        return parse(applications, message.SerializeToString())

    monkeypatch.setattr(Applications, "parse_hello", without_offer)
    assert set((await exchange(monkeypatch))[1]) == {False}
