"""The readers without a cluster behave alike in both languages, and the manual's programs run."""

import asyncio
import contextlib
import re
import sys

import pytest
from nats import connect

import parti
from tests.consumers.programs import HERE, LANGUAGES, fake_sidecar, process_of
from tests.manual.pages import DOCS, blocks
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

PAGE = DOCS / "build/static.md"
PUBLISHER, IN_A_CLUSTER, FROM_CORE, FROM_JETSTREAM = blocks(PAGE, "python")
TEMPLATE = "S.{{partition}}.{{key}}"


class Reader(contextlib.ExitStack):
    def __init__(self, command, nats, log):
        super().__init__()
        self.command, self.nats, self.log = command, nats, log

    def start(self, stream="", host="web-2", index=""):
        variables = {"NATS_URL": self.nats.address, "HOSTNAME": host, "PARTITION_INDEX": index}
        command = [*self.command, TEMPLATE, stream]
        return self.enter_context(process_of(command, self.log, **variables))

    async def send(self, *payloads, subject="S.2.a"):
        async with await connect(self.nats.address) as client:
            for payload in payloads:
                await client.publish(subject, payload)

    async def subscribed(self, subject="S.2.probe"):
        """Send probes until a new one has run: core NATS drops those before the subscription."""
        before = self.log.read_text().count("ran probe")

        async def has_run():
            await self.send(b"", subject=subject)
            await asyncio.sleep(0.1)
            return self.log.read_text().count("ran probe") > before

        await eventually(has_run, "the reader has subscribed", 60)

    async def logs(self, text):
        await eventually(lambda: text in self.log.read_text(), f"{text} is logged", 60)

    def ran(self):
        return re.findall(r"(?m)^ran (?!probe)(.*)", self.log.read_text())


async def exit_code(process):
    return await asyncio.to_thread(process.wait, 60)


@pytest.fixture(params=LANGUAGES)
def reader(request, nats, tmp_path):
    command = [sys.executable, str(HERE / "static_reader.py")]
    if request.param == "go":
        command = go_worker_app(HERE / "static_go")
    with Reader(command, nats, tmp_path / "log") as created:
        yield created


async def test_a_subscriber_outlives_errors_and_outages_and_finishes_what_has_arrived(reader):
    process = reader.start(host="web-2.web.shop.svc")
    await reader.subscribed()
    await reader.send(b"other", subject="S.1.a")
    await reader.send(b"fail", b"1", subject="S.2.John%20Doe")
    await reader.logs("ran John%20Doe 1")
    assert "out of stock" in reader.log.read_text()
    reader.nats.kill()
    reader.nats.start()
    await reader.subscribed()
    await reader.send(b"slow", b"2")
    await reader.logs("began")
    process.terminate()
    assert await exit_code(process) == 0
    assert reader.ran() == ["John%20Doe 1", "a slow", "a 2"]


async def test_a_subscriber_reports_the_messages_beyond_its_limit(reader):
    reader.start(host="node", index="3")
    await reader.subscribed("S.3.probe")
    async with await connect(reader.nats.address) as client:
        for _ in range(70):  # in steps, or the server would disconnect a slow subscriber
            await client.publish("S.3.a", b"slow")
            await client.publish("S.3.a", b"x" * (1 << 20))
            await asyncio.sleep(0.02)
    await reader.logs("were dropped")


async def test_a_consumer_of_arloliu_parti_is_continued_by_its_name(reader):
    nats = reader.nats
    await nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.>"]})
    theirs = {"durable_name": "app-2", "filter_subject": "S.2.*", "ack_policy": "explicit"}
    await nats.call("CONSUMER.CREATE", "S", {"stream_name": "S", "config": theirs}, "app-2")
    await nats.publish("S.2.a", "old", "fail", "slow")
    await nats.publish("S.1.a", "other")
    await nats.publish("S.2.b.c", "dotted")
    async with await connect(nats.address) as client:
        records = await client.jetstream().pull_subscribe_bind("app-2", "S")
        [old] = await records.fetch(timeout=30)
        await old.ack_sync(30)
    process = reader.start("S")
    await reader.logs("began")
    process.terminate()
    assert await exit_code(process) == 0
    assert reader.ran() == ["a fail", "a slow"]
    reader.start("S")
    await reader.logs("dotted")
    assert reader.ran() == ["a fail", "a slow", "b.c dotted"]


async def test_the_consumer_of_another_partition_is_refused(reader):
    await reader.nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.>"]})
    theirs = {"durable_name": "app-2", "filter_subject": "S.1.*", "ack_policy": "explicit"}
    await reader.nats.call("CONSUMER.CREATE", "S", {"stream_name": "S", "config": theirs}, "app-2")
    assert await exit_code(reader.start("S")) == 1
    await reader.logs("choose another name")


@pytest.mark.parametrize(
    ("host", "index", "words"),
    [
        ("web-7d9f8b-x2v4k", "", "web-7d9f8b-x2v4k. has no ordinal"),
        ("web-4", "", "web-4. has the ordinal 4, but the last partition is 3"),
        ("web-0", "-1", "PARTITION_INDEX=-1 has no ordinal"),
    ],
)
async def test_a_missing_or_too_large_ordinal_is_named(reader, host, index, words):
    assert await exit_code(reader.start(host=host, index=index)) == 1
    assert re.search(words, reader.log.read_text())


@pytest.mark.parametrize(
    ("code", "printed"),
    [
        (IN_A_CLUSTER, "0 alice paid"),
        (FROM_CORE, "events.alice.0 paid"),
        (FROM_JETSTREAM, "events.alice.0 paid"),
        (*blocks(PAGE, "go"), "events.alice.0 paid"),
    ],
    ids=["cluster", "core", "jetstream", "go"],
)
async def test_the_programs_of_the_manual_are_short_and_run(
    code, printed, nats, tmp_path, monkeypatch
):
    command, log = [sys.executable, "-uc", code], tmp_path / "log"
    if code.startswith("package"):
        (tmp_path / "main.go").write_text(code)
        command = go_worker_app(tmp_path)
    else:
        assert len(code.splitlines()) <= 15
    if code == FROM_JETSTREAM:
        await nats.call("STREAM.CREATE", "EVENTS", {"name": "EVENTS", "subjects": ["events.>"]})
    monkeypatch.setenv("NATS_URL", nats.address)

    async def is_printed():
        await asyncio.to_thread(exec, PUBLISHER, {})
        await asyncio.sleep(0.2)
        return printed in log.read_text()

    assert parti.partition_of("alice", 4) == 0
    async with contextlib.AsyncExitStack() as stack:
        if code == IN_A_CLUSTER:
            sidecar = await stack.enter_async_context(fake_sidecar(4))
            monkeypatch.setenv("PARTI_ADDRESS", sidecar.address)
        stack.enter_context(process_of(command, log, HOSTNAME="web-0", PARTITION_INDEX=""))
        await eventually(is_printed, "the message is printed", 60)
