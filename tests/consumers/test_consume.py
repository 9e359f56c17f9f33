"""The consumers of both languages behave alike, with a real NATS server."""

import contextlib
import re
import shutil
import signal
import sys

import pytest
import xxhash
from nats import connect

import parti
from parti.nats import consume
from tests.consumers.programs import (
    LANGUAGES,
    command_of,
    events_in,
    fake_sidecar,
    process_of,
    record,
)
from tests.manual.pages import DOCS, blocks, written
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

ITEM, SUBJECT = "eu.zürich", "S.eu.zürich"
# The name and the default settings that arloliu/parti 2 gives to the consumer of these two keys.
NAME = f"app_eu_z_rich_{xxhash.xxh3_64_hexdigest(SUBJECT.encode())}"
THEIRS = {"durable_name": NAME, "filter_subject": SUBJECT, "ack_policy": "explicit"}
THEIRS |= {"ack_wait": 30 * 10**9, "max_waiting": 2, "inactive_threshold": 86_400 * 10**9}
PERMISSIONS = ["_INBOX.>", "$JS.API.STREAM.INFO.S", "$JS.API.CONSUMER.INFO.S.*", "$JS.ACK.S.>"]
PERMISSIONS += ["$JS.API.CONSUMER.CREATE.S.>", "$JS.API.CONSUMER.MSG.NEXT.S.>"]


class Rig(contextlib.ExitStack):
    def __init__(self, command, nats, sidecar, log):
        super().__init__()
        self.command, self.nats, self.sidecar, self.log = command, nats, sidecar, log

    async def create_stream(self, **settings):
        await self.nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.>"], **settings})

    async def create_consumer(self, **settings):
        request = {"stream_name": "S", "config": THEIRS | settings}
        await self.nats.call("CONSUMER.CREATE", "S", request, NAME)

    async def start(self, *records, item=ITEM):
        await self.publish(*records)
        async with parti.Client(self.sidecar.address) as client:
            await client.items("regions").add(item)
        command = [*self.command, self.nats.address, "S"]
        return self.enter_context(process_of(command, self.log, PARTI_ADDRESS=self.sidecar.address))

    async def publish(self, *records):
        await self.nats.publish(SUBJECT, *records)

    async def info(self):
        return await self.nats.call("CONSUMER.INFO", "S", consumer=NAME)

    def numbers(self, what):
        return [event.number for event in events_in(self.log) if event.what == what]

    async def until(self, what, number):
        await eventually(lambda: number in self.numbers(what), f"record {number} has {what}")

    async def logs(self, text):
        await eventually(lambda: text in self.log.read_text(), f"{text} is logged")


@pytest.fixture(params=LANGUAGES)
async def rig(request, nats, tmp_path):
    command = command_of(request.param)
    async with fake_sidecar(partitions=1) as sidecar:
        with Rig(command, nats, sidecar, tmp_path / "log") as created:
            await created.create_stream()
            yield created


async def test_a_move_finishes_a_slow_record_and_keeps_it_alive(rig):
    await rig.start(record(1, ms=5_500), record(2))
    await rig.until("began", 1)
    async with await connect(rig.nats.address) as client:
        progress = await client.subscribe("$JS.ACK.>")
        await rig.sidecar.revoke(0, timeout=60)
        assert (await progress.next_msg(30)).data == b"+WPI"
    assert rig.numbers("began") == rig.numbers("ended") == [1]
    await rig.sidecar.assign(0)
    await rig.until("ended", 2)
    assert rig.numbers("began") == [1, 2]
    assert "cancelled" not in rig.log.read_text()


@pytest.mark.parametrize("moving", [False, True])
async def test_a_lost_lease_cancels_the_handler_and_gives_its_record_back(rig, moving):
    await rig.start(record(1, ms=600_000))
    await rig.until("began", 1)
    async with await connect(rig.nats.address) as client:
        given_back = await client.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MSG_NAKED.>")
        await client.jetstream().stream_info("S")  # the subscription has arrived by then
        if moving:
            with pytest.raises(TimeoutError):
                await rig.sidecar.revoke(0, timeout=0.2)
        rig.sidecar.set_lease(-1)
        await given_back.next_msg(30)
    assert rig.numbers("began") == rig.numbers("cancelled") == [1]


async def test_no_record_starts_without_a_lease_even_before_the_cancellation(rig, monkeypatch):
    async def delivered():
        return (await rig.info())["delivered"]["stream_seq"] == 2

    monkeypatch.setenv("NO_CANCEL", "1")
    await rig.start(record(1))
    await rig.until("ended", 1)
    rig.sidecar.set_lease(-1)
    await rig.logs("the item has stopped")
    await rig.publish(record(2))
    await eventually(delivered, "the old owner has received the record")
    async with await connect(rig.nats.address) as client:
        next_owner = await client.jetstream().pull_subscribe_bind(NAME, "S")
        [left] = await next_owner.fetch(1, timeout=30)
    assert left.data.decode() == record(2)
    assert rig.numbers("began") == [1]


async def test_a_failing_record_is_logged_and_repeated_with_pauses_before_the_next(rig):
    await rig.create_consumer(max_deliver=1)
    await rig.start(record(1, failures=3), record(2, failures=1, how="nak"), record(3))
    await rig.until("ended", 3)
    assert rig.numbers("began") == [1, 1, 1, 1, 2, 2, 3]
    third, fourth = events_in(rig.log)[2:4]
    assert fourth.at_s - third.at_s >= 0.2
    await rig.logs("out of stock")
    await rig.logs("record 1 of stream S")


@pytest.mark.parametrize("retention", ["limits", "workqueue"])
async def test_a_deleted_consumer_is_recreated_at_its_position(rig, retention):
    async def waits():
        info = await rig.info()
        return info["num_waiting"] and not info["num_ack_pending"]

    await rig.nats.delete("S")
    await rig.create_stream(retention=retention)
    await rig.start(record(1), record(2))
    await rig.until("ended", 2)
    await rig.sidecar.move(0)  # the new owner knows the position only from the broker
    await eventually(waits, "the consumer is idle")
    await rig.nats.call("CONSUMER.DELETE", "S", consumer=NAME)
    await rig.publish(record(3))
    await rig.until("ended", 3)
    assert rig.numbers("began") == [1, 2, 3]
    assert (await rig.info())["delivered"]["consumer_seq"] == 1


async def test_no_record_of_a_recreated_stream_is_skipped(rig):
    worker = await rig.start(record(1), record(2))
    await rig.until("ended", 2)
    worker.send_signal(signal.SIGSTOP)
    await rig.nats.delete("S")
    await rig.create_stream()
    await rig.publish(record(3), record(4), record(5))
    worker.send_signal(signal.SIGCONT)
    await rig.until("ended", 5)
    assert rig.numbers("began") == [1, 2, 3, 4, 5]


async def test_a_broker_that_forgets_acknowledgements_repeats_nothing(rig, tmp_path):
    await rig.create_consumer(max_ack_pending=1)
    [state] = rig.nats.folder.rglob(NAME)
    older = shutil.copytree(state, tmp_path / "older")
    await rig.start(record(1), record(2))
    await rig.until("ended", 2)
    rig.nats.kill()
    shutil.rmtree(state)
    older.rename(state)
    rig.nats.start()
    await rig.publish(record(3))
    await rig.until("ended", 3)
    assert rig.numbers("began") == [1, 2, 3]


@pytest.mark.parametrize("moved", [False, True])
async def test_a_reset_runs_the_records_again(rig, moved):
    async def waits():
        info = await rig.info()
        return info["num_waiting"] and not info["num_ack_pending"]

    await rig.start(record(1), record(2), record(3))
    await rig.until("ended", 3)
    if moved:  # the new owner knows the position only from the broker
        await rig.sidecar.move(0)
    for first, last in ((3, 4), (1, 5)):
        await eventually(waits, "the consumer is idle")
        await rig.nats.call("CONSUMER.RESET", "S", {"seq": first}, NAME)
        await rig.publish(record(last))
        await rig.until("ended", last)
    assert rig.numbers("began") == [1, 2, 3, 3, 4, 1, 2, 3, 4, 5]


async def test_an_interest_stream_is_refused_until_the_consumer_exists(rig):
    await rig.nats.delete("S")
    await rig.create_stream(retention="interest")
    await rig.start()
    await rig.logs("interest retention")
    assert not (await rig.nats.call("STREAM.INFO", "S"))["state"]["consumer_count"]
    await rig.create_consumer()
    await rig.publish(record(1))
    await rig.until("ended", 1)


async def test_a_delete_marker_is_no_record(rig):
    async def has_marker():
        return (await rig.nats.call("STREAM.INFO", "S"))["state"]["last_seq"] == 2

    await rig.start(record(1))
    await rig.until("ended", 1)
    config = (await rig.nats.call("STREAM.INFO", "S"))["config"]
    marking = {"max_age": 10**9, "allow_msg_ttl": True, "subject_delete_marker_ttl": 600 * 10**9}
    marking["duplicate_window"] = 10**9
    await rig.nats.call("STREAM.UPDATE", "S", config | marking)
    await eventually(has_marker, "the record has expired")
    await rig.nats.call("STREAM.UPDATE", "S", config | marking | {"max_age": 0})
    await rig.publish(record(2))
    await rig.until("ended", 2)
    assert rig.numbers("began") == [1, 2]


async def test_empty_records_run_whatever_their_status_header_says(rig):
    statuses = ["shipped", "100", "404", "408", "409", "503"]
    async with await connect(rig.nats.address) as client:
        for headers in (None, *({"Status": one} for one in statuses)):
            await client.jetstream().publish(SUBJECT, b"", timeout=30, headers=headers)
    await rig.start(record(1))
    await rig.until("ended", 1)
    assert rig.numbers("began") == [0] * (1 + len(statuses)) + [1]


async def test_a_consumer_of_arloliu_parti_is_continued_with_its_unfinished_records(rig):
    await rig.create_consumer()
    await rig.publish(record(1), record(2, failures=2), record(3), record(4), record(5))
    async with await connect(rig.nats.address) as client:
        theirs = await client.jetstream().pull_subscribe_bind(NAME, "S")
        for done in (await theirs.fetch(4, timeout=30))[::2]:
            await done.ack_sync(30)
    await rig.start()
    await rig.until("ended", 5)
    assert rig.numbers("ended") in ([2, 4, 5], [4, 2, 5])
    assert (await rig.info())["config"]["inactive_threshold"] == THEIRS["inactive_threshold"]


async def test_every_replaced_setting_is_logged_once(rig):
    await rig.create_consumer(max_deliver=5, backoff=[10**9], max_batch=7, max_expires=10**9)
    before = (await rig.info())["config"]
    await rig.start(record(1))
    await rig.until("ended", 1)
    await rig.sidecar.move(0)
    await rig.publish(record(2))
    await rig.until("ended", 2)
    after = (await rig.info())["config"]
    [line] = re.findall("changed consumer.*", rig.log.read_text())
    replaced = {name for name in before | after if before.get(name) != after.get(name)}
    assert set(re.findall(r"(\w+) from", line)) == replaced
    assert "max_deliver from 5 to -1" in line


async def test_a_failed_record_is_not_lost_when_another_program_restores_its_settings(rig):
    await rig.start(record(1))
    await rig.until("ended", 1)
    await rig.create_consumer(max_waiting=512)  # the broker's default, which cannot be changed
    await rig.publish(record(2, ms=200, failures=3), record(3))
    await rig.until("ended", 2)
    await rig.until("ended", 3)
    assert sorted(rig.numbers("ended")) == [1, 2, 3]


@pytest.mark.parametrize("settings", [{"filter_subject": "S.>"}, {"ack_policy": "none"}])
async def test_a_consumer_for_another_purpose_is_refused_and_left_alone(rig, settings):
    await rig.create_consumer(**settings)
    before = (await rig.info())["config"]
    await rig.start(record(1))
    await rig.logs(f"consumer {NAME} is not a pull consumer")
    assert (await rig.info())["config"] == before


@pytest.mark.parametrize("rig", ["go"], indirect=True)
@pytest.mark.parametrize("has_defaults", [False, True])
async def test_each_missing_option_of_the_connection_is_named_once(rig, monkeypatch, has_defaults):
    if has_defaults:
        monkeypatch.setenv("DEFAULT_OPTIONS", "1")
    async with parti.Client(rig.sidecar.address) as client:
        await client.items("regions").add("other")
    await rig.nats.publish("S.other", record(2))
    await rig.start(record(1))
    await rig.until("ended", 1)
    await rig.until("ended", 2)
    for option in ("PingInterval", "MaxReconnects", "IgnoreAuthErrorAbort"):
        assert rig.log.read_text().count(option) == has_defaults


@pytest.mark.long
async def test_an_outage_of_the_broker_is_a_failure(rig):
    await rig.start(record(1))
    await rig.until("ended", 1)
    rig.nats.kill()
    await rig.logs("failed")
    rig.nats.start()
    await rig.publish(record(2))
    await rig.until("ended", 2)
    assert rig.numbers("began") == [1, 2]


@pytest.mark.long
@pytest.mark.parametrize("rig", ["go"], indirect=True)
async def test_no_request_waits_for_the_end_of_an_outage(rig):
    """The library would keep each one, and send them all to the returning server."""
    await rig.start(record(1))
    await rig.until("ended", 1)
    rig.nats.kill()

    def failures():
        return [line for line in rig.log.read_text().splitlines() if "cannot consume" in line]

    await eventually(lambda: len(failures()) > 1, "a second failure is logged", 90)
    assert all("disconnected" in line for line in failures()), failures()


@pytest.mark.long
@pytest.mark.parametrize("missing", ["_INBOX.>", "$JS.API.CONSUMER.INFO.S.*", "$JS.ACK.S.>"])
async def test_the_documented_permissions_take_effect_when_they_are_granted(rig, missing):
    pages = written(DOCS / "reference/feeds.md") + written(DOCS / "build/jetstream.md")
    assert [one for one in PERMISSIONS if re.sub(r"\.S\b", ".ORDERS", one) not in pages] == []
    config = rig.nats.folder / "nats.conf"

    def allow(subjects):
        permissions = f"{{publish: {subjects}, subscribe: {subjects}}}"
        user = f"{{user: shop, password: p, permissions: {permissions}}}"
        config.write_text(f"no_auth_user: shop, authorization {{ users: [{user}] }}")

    await rig.publish(record(1), record(2))
    rig.nats.kill()
    allow([one for one in PERMISSIONS if one != missing])
    rig.nats.arguments = ("-c", config)
    rig.nats.start()
    await rig.start()
    await eventually(lambda: "Violation" in (rig.nats.folder / "log").read_text(), "it is denied")
    assert 2 not in rig.numbers("began")
    allow(PERMISSIONS)
    rig.nats.signal(signal.SIGHUP)
    await rig.until("ended", 2)
    assert rig.numbers("began") == [1, 2]


async def test_a_wildcard_as_a_name_does_not_read_other_items(rig):
    await rig.start(record(1), item=">")
    await rig.logs("no wildcards")
    assert not rig.numbers("began")


@pytest.mark.parametrize(
    ("subject", "names", "cause"),
    [
        ("S.eu", {}, "prefix="),
        ("S.eu", {"prefix": "a", "durable": "b"}, "prefix="),
        ("S.{{partition}}", {"prefix": "a"}, "{{partition}}"),
        ("S.eu", {"durable": "a.b"}, "a.b"),
        ("S.eu", {"prefix": "a"}, "worker.each"),
    ],
)
async def test_a_wrong_call_is_refused(subject, names, cause):
    with pytest.raises((ValueError, RuntimeError), match=re.escape(cause)):
        await consume(parti.Item("eu"), "S", subject, print, servers="127.0.0.1:1", **names)


@pytest.mark.parametrize(("language", "lines_max"), [("python", 10), ("go", 25)])
async def test_the_consumer_of_the_manual_is_short_and_runs(language, lines_max, nats, tmp_path):
    [code] = blocks(DOCS / "build/jetstream.md", language)
    own = re.sub(r"(?m)^import \([^)]*\)|^(import|from) .*", "", code)
    assert len([line for line in own.splitlines() if line]) <= lines_max
    command, log = [sys.executable, "-uc", code], tmp_path / "log"
    if language == "go":
        (tmp_path / "main.go").write_text(code)
        command = go_worker_app(tmp_path)
    await nats.call("STREAM.CREATE", "ORDERS", {"name": "ORDERS", "subjects": ["orders.>"]})
    await nats.publish("orders.eu", "paid")
    async with fake_sidecar(4) as sidecar, parti.Client(sidecar.address) as client:
        await client.items("regions").add("eu")
        with process_of(command, log, PARTI_ADDRESS=sidecar.address, NATS_URL=nats.address):
            await eventually(lambda: "orders.eu paid" in log.read_text(), "the record is printed")
