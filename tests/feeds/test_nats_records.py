"""NATS: records deleted in the middle of a stream, markers, dead letters and creation times."""

import base64
import contextlib
import socket

import pytest

import parti
from parti.feeds import Feed, Gap, Record, SourceError
from parti.nats import _stream
from parti.nats._positions import Positions, time_text
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, dead_letter_of_first_record, stored
from tests.process.ports import HOST
from tests.support.waiting import eventually

needs_server = pytest.mark.external


@needs_server
async def test_a_record_replaced_in_the_middle_stops_the_feed_before_the_next(nats, sidecar):
    await nats.create("LATEST", 1, max_msgs_per_subject=1)
    await nats.publish("LATEST.a", 1)
    await nats.publish("LATEST.b", 2, 3)
    seen, feed = Seen(), Feed(nats.source("LATEST"), on_gap="stop")
    async with parti.Worker(seen, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: "2 to 2" in one.error and seen.texts)
        assert seen.begun == ["1"]
        at = f"--partition 0 --addr {sidecar.address}"
        await parti_command(f"feeds set-position LATEST --after 2 {at}")
        await seen.wait(2)
    assert seen.texts == ["1", "3"]


@needs_server
@pytest.mark.parametrize("listed_max", [100, 0])
async def test_only_deletions_after_the_position_are_gaps(nats, monkeypatch, listed_max):
    monkeypatch.setattr(_stream, "DELETED_LISTED_MAX", listed_max)
    name = await nats.stream()
    await nats.publish(f"{name}.a", 1, 2, 3, 4, 5)
    for sequence in (2, 4):
        await nats.call("STREAM.MSG.DELETE", name, {"seq": sequence})
    async with nats.source(name) as source, contextlib.aclosing(source.read(0, "2")) as items:
        found = [await anext(items) for _ in range(3)]
    assert [(type(one), one.position[0]) for one in found] == [
        (Record, "3"),
        (Gap, "4"),
        (Record, "5"),
    ]


@needs_server
async def test_a_delete_marker_is_not_a_record(nats, sidecar):
    second_ns = 10**9
    await nats.create("MARKED", 1, max_age=second_ns, subject_delete_marker_ttl=60 * second_ns)
    seen = Seen()
    async with parti.Worker(seen, sidecar.address, sources=[nats.source("MARKED")]):
        await nats.publish("MARKED.a", 1)
        await stored(sidecar, lambda one: one.position.startswith("2@"))
    assert "" not in seen.begun


@needs_server
async def test_a_dead_letter_keeps_every_header_byte(nats, sidecar):
    name, dead = await nats.stream(), await nats.stream()
    block = b"NATS/1.0\r\ntag: 1\r\ntag: 2\r\ntrace: \xff\r\nNats-Msg-Id: 7\r\n\r\n"

    async def is_stored():
        return (await nats.call("STREAM.INFO", name))["state"]["messages"]

    with socket.create_connection((HOST, nats.port)) as raw:  # the client sends only UTF-8
        head = f'CONNECT {{"headers":true}}\r\nHPUB {name}.a {len(block)} {len(block) + 1}\r\n'
        raw.sendall(head.encode() + block + b"\xfe\r\n")
        await eventually(is_stored, "the record is stored")
    await dead_letter_of_first_record(sidecar, nats.source(name), f"{dead}.{{key}}")
    letter = (await nats.call("STREAM.MSG.GET", dead, {"seq": 1}))["message"]
    lines = base64.b64decode(letter["hdrs"]).split(b"\r\n")
    assert base64.b64decode(letter["data"]) == b"\xfe"
    assert lines[1:3] == [b"tag: 1", b"tag: 2"]
    assert b"parti-headers: " + base64.b64encode(block) in lines
    assert not any(line.startswith(b"Nats-") for line in lines)


@needs_server
async def test_a_position_survives_an_earlier_record_with_a_later_time(nats, monkeypatch):
    name = await nats.stream()
    await nats.publish(f"{name}.a", 1, 2, 3)
    async with nats.source(name) as source:
        async with contextlib.aclosing(source.read(0, "")) as items:
            second = [await anext(items) for _ in range(2)][1]
        # As after the server's clock was set back, a search by time finds the first record.
        monkeypatch.setattr(_stream, "time_text", lambda _: "2000-01-01T00:00:00Z")
        async with contextlib.aclosing(source.read(0, second.position)) as items:
            assert (await anext(items)).payload == b"3"


def info(created, first, now, **more):
    """Return a reply to STREAM.INFO; the times are seconds since 1970."""
    created, first, now = (time_text(one * 10**9) for one in (created, first, now))
    state = {"messages": 9, "first_seq": 1, "last_seq": 9, "first_ts": first}
    return {"created": created, "ts": now, "state": state, "config": {}, **more}


def test_a_replica_without_a_leader_does_not_prove_a_loss():
    with pytest.raises(ConnectionError, match="no leader"):
        Positions("S").sequence_of("10", info(1, 2, 8, cluster={"name": "three"}))


def test_a_stream_with_records_from_before_its_new_creation_time_is_the_same():
    assert Positions("S").sequence_of("5@1000", info(created=10, first=2, now=20)) == 5


def test_a_stream_that_was_seen_after_its_new_creation_time_is_the_same():
    positions = Positions("S")
    positions.observe(info(created=1, first=12, now=15))
    assert positions.sequence_of("5@1000", info(created=10, first=12, now=20)) == 5


@pytest.mark.parametrize(
    ("first", "seen", "is_same"), [(399, 8, True), (400, 1_600, False), (1_200, 1_601, True)]
)
def test_the_times_of_a_cluster_count_if_they_are_ten_minutes_apart(first, seen, is_same):
    positions, cluster = Positions("S"), {"name": "three", "leader": "n1"}
    positions.observe(info(created=1, first=first, now=seen, cluster=cluster))
    later = info(created=1_000, first=first, now=2_000, cluster=cluster)
    assert positions.is_in_doubt("5@1000", later) != is_same


@pytest.mark.parametrize(
    "later",
    [
        info(created=10, first=12, now=20),
        info(created=10, first=9, now=20, cluster={"name": "three", "leader": "n1"}),
        info(created=10, first=2, now=20, config={"mirror": {"name": "ORIGIN"}}),
    ],
    ids=["no older record", "clocks of a cluster", "mirror"],
)
def test_another_creation_time_without_such_proof_is_a_recreated_stream(later):
    positions = Positions("S")
    positions.observe(info(created=1, first=2, now=8))
    with pytest.raises(SourceError, match="recreated"):
        positions.sequence_of("5@1000", later)
