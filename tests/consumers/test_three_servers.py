"""Both consumers and a feed follow a NATS cluster through a dead node and a rolling restart."""

import contextlib
import signal
from functools import partial

import pytest

import parti
from parti.nats import NatsStream, stream_config
from parti.nats._server import ApiError, shared_server
from tests.consumers.programs import (
    LANGUAGES,
    command_of,
    events_in,
    fake_sidecar,
    process_of,
    record,
)
from tests.feeds.memory import Seen
from tests.feeds.servers import Nats, insist, three_nats_servers
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.long, pytest.mark.timeout(900)]

FEED = stream_config("feed", "feed.*", 1, num_replicas=3)
STREAMS = (*LANGUAGES, "feed")
RECOVERY_S = 60  # with the Go client's defaults, it takes over 240 s


class Readers:
    """A consumer in each language and a feed, each with a stream of its own."""

    def __init__(self, folder):
        self.folder, self.seen, self.count = folder, Seen(), 0

    def numbers(self, stream):
        if stream == "feed":
            return [int(text.split()[0]) for text in self.seen.texts]
        return [one.number for one in events_in(self.folder / stream) if one.what == "ended"]

    async def run_one_more(self, server):
        """Publish a record to each stream, and expect that every record has run once, in order."""
        self.count += 1
        data, once = record(self.count).encode(), {"Nats-Msg-Id": str(self.count)}
        for stream in STREAMS:
            async with shared_server(stream, server.address, {}, None) as link:
                await insist(partial(link.request, f"{stream}.eu", data, once))
        for stream in STREAMS:
            what = f"record {self.count} of {stream} has run"
            await eventually(lambda x=stream: self.count in self.numbers(x), what, RECOVERY_S)
            assert self.numbers(stream) == list(range(1, self.count + 1)), stream


async def replicas_are_current(server):
    for stream in STREAMS:
        cluster = (await server.call("STREAM.INFO", stream))["cluster"]
        if [one["current"] for one in cluster.get("replicas", ())] != [True, True]:
            raise ApiError(cluster)


@pytest.mark.parametrize("program", ["nats-server", "old-nats-server"])
async def test_every_record_runs_once_while_the_servers_fail_in_turn(
    program, tmp_path, monkeypatch
):
    monkeypatch.setattr(Nats, "program_name", program)
    readers = Readers(tmp_path)
    async with contextlib.AsyncExitStack() as stack:
        servers = stack.enter_context(three_nats_servers(tmp_path))
        first = servers[0]  # the only one that the readers are given
        await insist(partial(first.call, "STREAM.CREATE", "feed", FEED))
        for language in LANGUAGES:
            config = {"name": language, "subjects": [f"{language}.*"], "num_replicas": 3}
            await insist(partial(first.call, "STREAM.CREATE", language, config))
            sidecar = await stack.enter_async_context(fake_sidecar(1))
            async with parti.Client(sidecar.address) as client:
                await client.items("regions").add("eu")
            command, log = [*command_of(language), first.address, language], tmp_path / language
            stack.enter_context(process_of(command, log, PARTI_ADDRESS=sidecar.address))
        sidecar = await stack.enter_async_context(fake_sidecar(1))
        sources = [NatsStream("feed", first.address)]
        await stack.enter_async_context(
            parti.Worker(readers.seen, sidecar.address, sources=sources)
        )
        await readers.run_one_more(first)
        await insist(partial(replicas_are_current, first))

        await insist(partial(first.call, "STREAM.CREATE", "feed", FEED))
        first.signal(signal.SIGSTOP)  # a dead node closes no connection
        await readers.run_one_more(servers[1])

        for number, server in enumerate(servers):
            server.kill()
            await readers.run_one_more(servers[number - 1])
            server.start()
            await insist(partial(replicas_are_current, server))
        await sidecar.move(0)
        await readers.run_one_more(first)
