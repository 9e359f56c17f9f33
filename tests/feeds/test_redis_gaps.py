"""Redis: a reader's gaps against a model, while its stream changes before each of its commands.

A relay passes on one command at a time, so the changes also fall between those of a pipeline.
`PARTI_SEED=7` replays one history.
"""

import asyncio
import contextlib
import random
import re
import secrets

import pytest
from redis import Redis

from parti.feeds import Gap, Progress, Record
from parti.redis import RedisStreams, _server
from parti.redis._streams import FIRST_FETCH_RECORDS
from tests.feeds.servers import RedisServer, started
from tests.kube.testbed.commands import wait_for
from tests.process.ports import HOST, claimed_base_port
from tests.support.seeds import chosen_seeds

pytestmark = [pytest.mark.process, pytest.mark.external]

COMMANDS = 45  # of the reader, before which the stream may change


@pytest.fixture(scope="module", params=["single", "cluster"])
def redis(request, tmp_path_factory):
    """A client of a server whose readers use the next port, and that port."""
    with claimed_base_port() as port:
        options = ["--hz", 500, "--appendonly", "no"]  # a blocked read ends with the next tick
        if request.param == "cluster":
            options += ["--cluster-enabled", "yes", "--cluster-port", port + 2]
            options += ["--cluster-announce-ip", HOST, "--cluster-announce-port", port + 1]
        with (
            started(RedisServer(tmp_path_factory.mktemp("redis"), port), *options),
            Redis(HOST, port, protocol=2) as client,
        ):
            client.response_callbacks.clear()
            if request.param == "cluster":
                client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
                wait_for(
                    lambda: b"state:ok" in client.execute_command("CLUSTER", "INFO"),
                    60,
                    "the cluster is ready",
                )
            yield client, port


async def value_from(reader):
    """Return the bytes of the next command or reply."""
    line = await reader.readuntil(b"\r\n")
    size = int(line[1:]) if line[:1] in b"$*" else -1
    if line[:1] == b"$" and size >= 0:
        return line + await reader.readexactly(size + 2)
    return b"".join([line, *[await value_from(reader) for _ in range(size)]])


@contextlib.asynccontextmanager
async def reading(redis, name, before):
    """Yield a source, and call `before` with each command that it sends about its stream."""
    _, port = redis
    relays = []

    async def relay(commands, client):
        relays.append(asyncio.current_task())
        replies, server = await asyncio.open_connection(HOST, port)
        with contextlib.closing(client), contextlib.closing(server), contextlib.suppress(EOFError):
            while True:
                command = await value_from(commands)
                if (verb := command.split()[2].decode()).startswith("X"):
                    before(verb)
                server.write(command)
                client.write(await value_from(replies))

    async with asyncio.timeout(60), await asyncio.start_server(relay, HOST, port + 1):
        async with RedisStreams(name, f"{HOST}:{port + 1}", partitions=1) as source:
            yield source
        await asyncio.gather(*relays)


@pytest.fixture(autouse=True)
def _short_blocking_reads(monkeypatch):
    monkeypatch.setattr(_server, "BLOCK_MS", 1)


class Stream:
    """Changes a real stream and its model. Entry `n` has the id `n-0`."""

    def __init__(self, redis):
        self.client, self.name = redis[0], secrets.token_hex(4)
        self.added, self.present = 0, []
        self.hole = 0  # the highest entry that XDEL has removed
        self.events = []  # "deleted", "ran" and "gap", with an entry or a text

    def command(self, verb, *words):
        self.client.execute_command(verb, f"{self.name}:0", *words)

    def append(self, count):
        for _ in range(count):
            self.added += 1
            self.command("XADD", f"{self.added}-0", "payload", self.added)
            self.present.append(self.added)

    def trim(self, through):
        self.command("XTRIM", "MINID", f"{through + 1}-0")
        self.events += [("deleted", one) for one in self.present if one <= through]
        self.present = [one for one in self.present if one > through]

    def delete(self, entry):
        self.command("XDEL", f"{entry}-0")
        self.events.append(("deleted", entry))
        self.present.remove(entry)
        self.hole = max(self.hole, entry)

    def ran(self):
        return [what for kind, what in self.events if kind == "ran"]

    def gaps(self):
        return [what for kind, what in self.events if kind == "gap"]

    def note(self, item):
        if isinstance(item, Record):
            self.events.append(("ran", int(item.payload)))
        elif isinstance(item, Gap):
            self.events.append(("gap", item.text))

    def check_losses(self):
        """Return the lost entries. Each has a gap between its deletion and any later record."""
        ran = self.ran()
        assert ran == sorted(set(ran)), self.events
        lost = set(range(1, self.added + 1)) - set(ran)
        unreported = set()
        for kind, what in self.events:
            if kind == "gap":
                unreported.clear()
            elif kind == "deleted" and what in lost:
                unreported.add(what)
            elif kind == "ran":
                assert all(one > what for one in unreported), (unreported, what, self.events)
        assert lost <= {what for kind, what in self.events if kind == "deleted"}
        return lost


class Changes:
    """Random changes before each command. Unless it `loses`, only fetched entries are removed."""

    def __init__(self, stream, rng):
        self.stream, self.rng = stream, rng
        self.deletes, self.loses = rng.random() < 0.5, rng.random() < 0.6
        self.left = COMMANDS
        self.fetched = 0  # XREAD has returned at least the entries up to this one

    def __call__(self, verb):
        self.left -= 1
        read = max(self.stream.ran(), default=0)
        self.fetched = max(self.fetched, read)
        for _ in range(self.rng.choice([0, 1, 1, 2]) if self.left >= 0 else 0):
            self._change(read)
        if verb == "XREAD":
            ahead = [one for one in self.stream.present if one > read][:FIRST_FETCH_RECORDS]
            self.fetched = max([self.fetched, *ahead])

    def _change(self, read):
        stream, rng = self.stream, self.rng
        reach = rng.randint(read - 2, self.fetched + rng.choice([0, 0, 1, 5]) * self.loses)
        removable = [one for one in stream.present if one <= reach]
        if (dice := rng.random()) < 0.45 or not removable:
            stream.append(rng.choice([1, 1, 3, 8]))
        elif dice < 0.8 or not self.deletes:
            stream.trim(removable[-1])
        # Of several XDELs ahead of the reader, Redis shows only the last: a stated limit.
        elif (entry := rng.choice(removable[-3:])) <= read or stream.hole <= read:
            stream.delete(entry)


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(30, new=300))
async def test_every_loss_is_a_gap_and_nothing_else_is(redis, seed):
    rng, stream = random.Random(seed), Stream(redis)
    changes = Changes(stream, rng)
    stream.append(rng.choice([0, 3, 20]))
    position, is_complete = "0-0/0", False
    async with reading(redis, stream.name, changes) as source:
        while not is_complete or max(stream.ran(), default=0) < stream.added:
            async with contextlib.aclosing(source.read(0, position)) as items:
                async for item in items:
                    stream.note(item)
                    position = item.position
                    if changes.left < 0 and not is_complete:
                        stream.append(1)  # an XDEL shows only once a later entry arrives
                        is_complete = True
                    # A new owner continues from the position, and forgets what was fetched.
                    if isinstance(item, Progress) or (changes.loses and rng.random() < 0.1):
                        break
    lost = stream.check_losses()
    assert changes.loses or not lost
    assert bool(stream.gaps()) == bool(lost), stream.events
    if not changes.deletes:
        counts = [int(re.search(r"lost (\d+)", text)[1]) for text in stream.gaps()]
        assert sum(counts) == len(lost), stream.events


@pytest.mark.parametrize("verb", ["XREVRANGE", "XINFO"])
@pytest.mark.parametrize(("through", "lost"), [(2, set()), (3, set()), (6, {5, 6})])
async def test_trimming_during_the_first_fetch_of_a_new_reader(redis, verb, through, lost):
    stream = Stream(redis)
    stream.append(12)

    def change(next_verb):
        if next_verb == verb:
            stream.trim(through)

    async with (
        reading(redis, stream.name, change) as source,
        contextlib.aclosing(source.read(0, "")) as items,
    ):
        while 12 not in stream.ran():
            stream.note(await anext(items))
    assert (stream.check_losses(), len(stream.gaps())) == (lost, bool(lost))


@pytest.mark.parametrize("verb", ["XREVRANGE", "XINFO"])
async def test_a_stream_that_is_deleted_during_a_fetch_is_a_gap(redis, verb):
    stream = Stream(redis)
    stream.append(12)

    def change(next_verb):
        if next_verb == verb:
            stream.command("DEL")

    async with reading(redis, stream.name, change) as source:
        async with contextlib.aclosing(source.read(0, "2-0/2")) as items:
            gap = await anext(items)
        assert "was deleted" in gap.text
        assert await source.lag(0, gap.position) == 0
