"""JetStream: preparing streams, consumers, and servers in a cluster."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

import parti
from parti.feeds import Feed, SourceError
from parti.nats import NatsStream, _consumer
from parti.nats._server import ApiError, Server
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, checkpoints, stored
from tests.feeds.relay import relay
from tests.feeds.servers import Nats, insist, three_nats_servers
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]


@pytest.fixture(autouse=True)
def _quick_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_consumer, "HEARTBEAT_S", 0.2)
    monkeypatch.setattr(_consumer, "SILENCE_S", 1.0)


async def test_prepare_lets_the_server_choose_partitions(nats: Nats) -> None:
    line = f"nats prepare SHOP --subject 'shop.*.{{key}}.>' --server {nats.address} --partitions"
    printed = json.loads(await parti_command(f"{line} 8 --dry-run --max-age 7200"))
    assert printed["max_age"] == 7_200 * 10**9
    assert "created" in await parti_command(f"{line} 8")
    assert "unchanged" in await parti_command(f"{line} 8")
    assert "in 8 partitions by fnv1a, not" in await parti_command(f"{line} 16", fails=True)
    keys, seen = ["müller", "50%", "m%C3%BC", *map(str, range(20))], Seen()
    for key in keys:
        await nats.publish(f"shop.eu.{key}.paid", 1)
    async with (
        FakeSidecar(partitions=8) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[nats.source("SHOP")]),
    ):
        await seen.wait(len(keys))
    assert seen.by_key() == {key: [1] for key in keys}


async def test_a_stream_with_records_is_copied(nats: Nats, sidecar: FakeSidecar) -> None:
    await nats.call("STREAM.CREATE", "OLD", {"name": "OLD", "subjects": ["old.*"]})
    await nats.publish("old.a", 1)
    options, seen = f"--subject 'old.*' --partitions 1 --server {nats.address}", Seen()
    assert "--copy-of OLD" in await parti_command(f"nats prepare OLD {options}", fails=True)
    await parti_command(f"nats prepare NEW --copy-of OLD {options}")
    async with parti.Worker(seen, sidecar.address, sources=[nats.source("NEW")]):
        await nats.publish("old.a", 2)
        await seen.wait(2)
    assert seen.by_key() == {"a": [1, 2]}


async def test_a_copy_of_a_missing_stream_is_refused(nats: Nats) -> None:
    line = "nats prepare EARLY --copy-of LATE --subject 'late.*' --partitions 1"
    line += f" --server {nats.address}"
    assert "no stream LATE" in await parti_command(line, fails=True)
    await nats.call("STREAM.CREATE", "LATE", {"name": "LATE", "subjects": ["late.*"]})
    assert "created" in await parti_command(line)
    await nats.delete("LATE")
    assert "unchanged" in await parti_command(line)


@pytest.mark.parametrize("error", [ApiError("denied"), ConnectionError("silent")])
async def test_a_copy_is_refused_if_its_original_cannot_be_checked(nats, monkeypatch, error):
    call, copy = Server.call, f"COPY_{error}"

    async def failing(server, *arguments):
        if server.stream == "HIDDEN":
            raise error
        return await call(server, *arguments)

    monkeypatch.setattr(Server, "call", failing)
    options = f"--subject 'hidden.*' --partitions 1 --server {nats.address}"
    said = await parti_command(f"nats prepare {copy} --copy-of HIDDEN {options}", fails=True)
    assert f"HIDDEN: {error}" in said


@pytest.mark.parametrize("headers", [{}, {"a": "b"}, {"tag": " grüße ", "empty": ""}])
async def test_a_record_above_max_payload_is_rejected_without_a_reconnect(nats: Nats, headers):
    async with nats.source(await nats.stream()) as source:
        client = await source._server.client()
        lines = "".join(f"{name}: {text.strip()}\r\n" for name, text in headers.items())
        fitting = client.max_payload - (len(f"NATS/1.0\r\n{lines}\r\n".encode()) if headers else 0)
        with pytest.raises(ConnectionError, match=f"{client.max_payload + 1} bytes"):
            await source.publish("a", bytes(fitting + 1), headers)
        await source.publish("a", bytes(fitting), headers)
        assert client.is_connected


@pytest.mark.parametrize(
    ("name", "retention", "consumed", "is_copied"),
    [
        ("kept", "limits", None, True),
        ("idle", "workqueue", None, False),
        ("part", "workqueue", "part.a", False),
        ("deep", "workqueue", "deep.*.>", False),
        ("same", "workqueue", "same.*", True),
        ("wide", "workqueue", "wide.>", True),
        ("whole", "workqueue", "", True),
        ("wanted", "interest", "", True),
    ],
)
async def test_a_copy_takes_no_record_from_its_original(nats, name, retention, consumed, is_copied):
    async def count(stream):
        return (await nats.call("STREAM.INFO", stream))["state"]["messages"]

    async def has_copied():
        return await count(f"{name}_copy") == 1

    config = {"name": name, "subjects": [f"{name}.>"], "retention": retention}
    await nats.call("STREAM.CREATE", name, config)
    if consumed is not None:
        consumer = {"durable_name": "own", "filter_subject": consumed, "ack_policy": "explicit"}
        await nats.call("CONSUMER.CREATE", name, {"stream_name": name, "config": consumer}, "own")
    await nats.publish(f"{name}.b", 1)
    line = f"nats prepare {name}_copy --copy-of {name} --subject '{name}.*' --partitions 1"
    said = await parti_command(f"{line} --server {nats.address}", fails=not is_copied)
    if is_copied:
        await eventually(has_copied, "the record is copied")
    else:
        assert "no durable consumer" in said
    assert await count(name) == 1


async def test_publishers_that_choose_the_partition_agree_with_direct_messages(nats: Nats) -> None:
    await nats.call("STREAM.CREATE", "OWN", {"name": "OWN", "subjects": ["own.>"]})
    await nats.publish(f"own.{parti.partition_of('a.b', 8)}.a.b", 1)
    stream = NatsStream("OWN", nats.address, subject="own.{{partition}}.{{key}}", partitions=8)
    seen = Seen()
    async with (
        FakeSidecar(partitions=8) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[stream]),
        parti.Client(sidecar.address) as client,
    ):
        await seen.wait(1)
        await stream.publish("a.b", "2")
        await client.send(key="a.b", payload="3")
        await seen.wait(3)
        with pytest.raises(SourceError, match="allows 1000 consumers"):
            stream.check(512)
        with pytest.raises(ValueError, match="one line"):
            await stream.publish("a", headers={"note": "x\r\nNats-Rollup: all"})
    assert len({(one.key, one.partition) for one in seen.messages}) == 1


async def test_streams_that_do_not_fit_are_refused(nats: Nats, sidecar: FakeSidecar) -> None:
    await nats.create("QUEUE", 1, retention="workqueue")
    await nats.create("FEW", 1, max_consumers=1)
    await nats.create("EDITED", 1)
    config = (await nats.call("STREAM.INFO", "EDITED"))["config"]
    config["subject_transform"]["dest"] = "EDITED.{{partition(2,1)}}.{{wildcard(1)}}"
    await nats.call("STREAM.UPDATE", "EDITED", config)
    await nats.call("STREAM.CREATE", "BARE", {"name": "BARE"})
    for source, words in [
        (nats.source("QUEUE"), "retention by limits"),
        (nats.source("FEW"), "raise max_consumers"),
        (nats.source("EDITED"), "subject transform"),
        (nats.source("BARE"), "parti nats prepare"),
        (NatsStream("FEW", nats.address, key_hash="xxh3"), "the server hashes by fnv1a"),
    ]:
        with pytest.raises(SourceError, match=words):
            await parti.Worker(Seen(), sidecar.address, sources=[source]).run()


async def test_a_feed_recovers_from_the_consumer_limit_and_from_deleted_consumers(
    nats: Nats, sidecar: FakeSidecar, fenced: Seen
) -> None:
    async def names() -> list[str]:
        return (await nats.call("CONSUMER.NAMES", "FULL"))["consumers"] or []

    async def delete_all() -> None:
        for name in await names():
            # a consumer that measured the lag may be gone already
            with contextlib.suppress(ApiError):
                await nats.call("CONSUMER.DELETE", "FULL", None, name)

    await nats.create("FULL", 1, max_consumers=2)
    for name in ("a", "b"):
        request = {"stream_name": "FULL", "config": {"durable_name": name}}
        await nats.call("CONSUMER.CREATE", "FULL", request, name)
    async with parti.Worker(fenced, sidecar.address, sources=[fenced.feed(nats.source("FULL"))]):
        await stored(sidecar, lambda one: "maximum consumers" in one.error)
        for number in (1, 2):
            await delete_all()
            await nats.publish("FULL.a", number)
            await fenced.wait(number)
    assert fenced.texts == ["1", "2"]


async def test_a_full_stream_is_read_while_retention_deletes_its_oldest_records(
    nats: Nats, sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    await nats.create("RING", 1, max_msgs=2)
    seen, pull = Seen(), _consumer.Pulls.pull

    async def too_late(pulls: _consumer.Pulls) -> None:
        await nats.publish("RING.a", 1, 2, 3)
        await pull(pulls)

    monkeypatch.setattr(_consumer.Pulls, "pull", too_late)
    monkeypatch.setattr(_consumer, "SILENCE_S", 30.0)
    feed = Feed(nats.source("RING"), on_gap="report")
    async with parti.Worker(seen, sidecar.address, sources=[feed]):
        await seen.wait(2)
        await sidecar.move(0)
        await seen.wait(4)
        await stored(sidecar, lambda one: one.gaps == 1)


async def test_an_idle_partition_keeps_up_with_retention(nats: Nats) -> None:
    name, seen = await nats.stream(2), Seen()
    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[nats.source(name)]),
        parti.Client(sidecar.address) as client,
    ):

        async def both_are_at_the_end() -> bool:
            return [one.position[:2] for one in await checkpoints(client)] == ["3@", "3@"]

        await nats.publish(f"{name}.a", 1, 2, 3)
        await eventually(both_are_at_the_end, "both positions are at the end")


async def test_lost_repeated_and_reordered_deliveries_run_once_and_in_order(
    nats: Nats, sidecar: FakeSidecar, fenced: Seen
) -> None:
    name = await nats.stream()
    await nats.publish(f"{name}.a", *range(40))
    plan = [(b"5", "lose"), (b"15", "repeat"), (b"25", "delay"), (b"39", "lose")]
    altered: set[bytes] = set()  # subscriptions; a second fault in one has no effect

    async def alter(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        delayed = b""
        while frame := await reader.readline():
            what, words = "", frame.split()
            if words[0] in (b"MSG", b"HMSG"):
                frame += (body := await reader.readexactly(int(words[-1]) + 2))
                if plan and body.strip() == plan[0][0] and words[2] not in altered:
                    altered.add(words[2])
                    what = plan.pop(0)[1]
            yield {"": frame, "repeat": frame * 2}.get(what, b"") + delayed
            delayed = frame if what == "delay" else b""

    async with (
        relay(nats, alter) as address,
        parti.Worker(fenced, sidecar.address, sources=[fenced.feed(NatsStream(name, address))]),
    ):
        await fenced.wait(40)
    assert (fenced.by_key(), plan) == ({"a": list(range(40))}, [])


async def test_a_close_that_is_cancelled_leaves_no_socket(nats: Nats) -> None:
    server = Server("ANY", nats.address, {})
    client = await server.client()
    closing = asyncio.create_task(server.close())
    await asyncio.sleep(0)
    closing.cancel()
    await asyncio.wait({closing})
    assert client._transport._io_writer.is_closing()


@pytest.mark.timeout(400)
async def test_a_feed_survives_the_loss_of_each_of_three_servers_and_then_of_two(
    tmp_path: Path, sidecar: FakeSidecar, fenced: Seen
) -> None:
    with three_nats_servers(tmp_path) as servers:
        everywhere = [one.address for one in servers]
        await insist(lambda: servers[0].create("R3", 1, num_replicas=3))
        for server in servers:
            await insist(partial(server.call, "STREAM.INFO", "R3"))
        stream = NatsStream("R3", everywhere)

        async def one_more() -> None:
            text = str(len(set(fenced.texts)))
            await insist(lambda: stream.publish("a", text))
            await eventually(lambda: text in fenced.texts, f"record {text} has run", 90)

        async def all_are_current() -> None:
            """Raise unless both replicas are current; otherwise the next kill would lose two
            copies.
            """
            cluster = (await servers[0].call("STREAM.INFO", "R3"))["cluster"]
            if [one["current"] for one in cluster.get("replicas", ())] != [True, True]:
                raise ApiError(cluster)

        async with parti.Worker(fenced, sidecar.address, sources=[fenced.feed(stream)]):
            await stored(sidecar, lambda one: one.epoch)
            await one_more()
            await insist(lambda: servers[0].edit("R3"))
            await insist(all_are_current)
            for server in servers:
                server.kill()
                await one_more()
                server.start()
                await insist(all_are_current)
            for server in servers[:2]:
                server.kill()
            await stored(sidecar, lambda one: one.error)
            for server in servers[:2]:
                server.start()
            await one_more()
    # A retried publish may store a record twice, so compare sequences instead of payloads.
    sequences = [int(one.position.partition("@")[0]) for one in fenced.messages]
    assert sequences == list(range(1, len(sequences) + 1))
