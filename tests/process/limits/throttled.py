"""A cluster with TLS whose sidecars have CPU limits, and the phases that it is put through.

Workers and callers have no limit. Members advertise names and answer readiness probes, as in pods.
"""

import asyncio
import random
import sys
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.errors import CliError
from parti_proto import admin_pb2, app_pb2
from tests.bench.usage import cpu_with_ended_s
from tests.process.harness import Harness
from tests.process.limits.cpu_groups import cpu_groups, set_limit
from tests.process.ports import claimed_base_port
from tests.released.programs import TODAY, Programs

PARTITIONS = 64
KEYS = 500
VOTERS = 3
TIMEOUT_S = 5
START_S = 300
PROBE_EVERY_S = 2
CALM_S = 8  # a phase ends once no call has failed for this long
PATIENCE_S = 60  # or after this long
LIGHT_RATE = 5  # calls a second at each member
LARGE = bytes(16 << 10)  # with small payloads, the callers would tire before the sidecars
# The member's name follows `--name`, its first flag.
_ENTER_GROUP = 'echo $$ > "$0/$2/cgroup.procs" && exec {} "$@"'

now = time.monotonic


@dataclass(frozen=True)
class Limits:
    """Millicores of each sidecar, of each voter if that differs, and of all together; 0: none."""

    each: int = 0
    voters: int = 0
    shared: int = 0


@dataclass
class Phase:
    """What has happened in a phase. `back_s` counts from its fault, or from the end of a burst."""

    name: str
    served: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    back_s: float = 0.0  # until the last call that failed was sent, or until members were ready
    elections: int = 0
    lost_leases: int = 0  # sessions of running members that ended, and calls that met no lease
    millicores: dict[str, float] = field(default_factory=dict)  # used by each member
    last_failure: float = 0.0


async def _patiently(ask, name):
    """Ask a member until it answers, because a starved one can miss the timeout of one request."""
    deadline = now() + PATIENCE_S
    while True:
        try:
            return await ask(name)
        except CliError:
            assert now() < deadline, f"{name} does not answer"


class Throttled(Harness):
    """The cluster with a client at each member. Each public coroutine runs one phase."""

    def __init__(self, folder: Path, group: Path, names: list[str], programs: Programs) -> None:
        super().__init__(folder)
        enter = ["sh", "-c", _ENTER_GROUP.format(" ".join(programs.sidecar)), str(group)]
        self.cluster = DevCluster(folder / "cluster", sidecar_command=enter)
        self.group, self.names = group, names
        self.voters = names[:VOTERS]
        self._clients: dict[str, parti.Client] = {}
        self._entries = list(names)  # the members at which calls enter
        self._calls: set[asyncio.Task[None]] = set()
        self._random = random.Random(0)
        self._phase = Phase("")

    def limit(self, limits: Limits) -> None:
        set_limit(self.group, limits.shared)
        for name in self.names:
            set_limit(self.group / name, (name in self.voters and limits.voters) or limits.each)

    async def table(self, member: str) -> list[app_pb2.PartitionState]:
        return await _patiently(super().table, member)

    async def status(self, member: str) -> admin_pb2.Status:
        return await _patiently(super().status, member)

    async def member_list(self, asked: str) -> list[admin_pb2.Member]:
        return await _patiently(super().member_list, asked)

    async def cold_start(self) -> Phase:
        began = now()
        await asyncio.to_thread(self.cluster.__enter__)
        self._stack.push_async_callback(asyncio.to_thread, self.cluster.close)
        await asyncio.to_thread(
            self.cluster.up,
            len(self.names),
            partitions=PARTITIONS,
            worker=[sys.executable, "-m", "tests.bench.echo_worker"],
            base_port=self._stack.enter_context(claimed_base_port()),
            sidecar_arguments=["--advertise-address=localhost:0"],
            tls=True,
            timeout_s=START_S,
        )
        await self.wait_spread(len(self.names), PARTITIONS)
        phase = Phase("cold start", back_s=now() - began)
        members = await self.members(self.names[0])
        self.voters = [name for name in self.names if members[name].role == "voter"]
        for name in self.names:
            client = parti.Client(self.cluster.addresses(name).app)
            self._clients[name] = await self._stack.enter_async_context(client)
            self._stack.callback(asyncio.create_task(self._probe(name)).cancel)
        return phase

    async def idle(self, seconds: float = 5) -> Phase:
        async with self._measured("idle") as phase:
            await asyncio.sleep(seconds)
        return phase

    async def first_calls(self) -> Phase:
        """Have every member call every partition at once, and keep calling."""
        async with self._measured("first calls") as phase:
            for name in self.names:
                for partition in range(PARTITIONS):
                    self._begin(self._call(name, b"", partition=partition))
            await self._until_calm(now())
        return phase

    async def steady(self, rate: float, seconds: float = 8) -> Phase:
        """Send this many small calls a second at each member."""
        async with self._measured(f"{rate:g} calls/s at each") as phase:
            end = now() + seconds
            await self._send(rate * len(self.names), b"", lambda: now() > end)
        return phase

    async def capacity(self, seconds: float = 5) -> float:
        """Return how many large calls a second the cluster serves with 32 in flight at each."""

        async def caller(name: str) -> None:
            while now() < began + seconds:
                await self._call(name, LARGE)

        self._phase, began = Phase("capacity"), now()
        await asyncio.gather(*(caller(name) for name in self.names for _ in range(32)))
        return self._phase.served / (now() - began)

    async def burst(self, factor: float = 5, seconds: float = 10) -> Phase:
        """Send a multiple of the capacity, and then little."""
        rate = factor * await self.capacity()
        async with self._measured(f"burst of {rate:.0f} calls/s") as phase:
            end = now() + seconds
            await self._send(rate, LARGE, lambda: now() > end)
            await self._until_calm(end)
        return phase

    async def two_restarts(self) -> Phase:
        """Stop two followers, start them at once, and count from then until both are ready."""
        leader = await self.leader(self.names[0])
        chosen = [name for name in self.names if name != leader][-2:]
        async with self._measured("two restarts", chosen) as phase, self._light_load():
            for name in chosen:
                await asyncio.to_thread(self.cluster.stop_gracefully, name, PATIENCE_S)
            began = now()
            await asyncio.to_thread(self.cluster.start_ended, timeout_s=START_S)
            phase.back_s = now() - began
            await self.wait_spread(len(self.names), PARTITIONS)
        return phase

    async def killed_leader(self) -> Phase:
        """Kill the leader, which stays away."""
        leader = await self.leader(self.names[0])
        async with self._measured("killed leader", [leader]) as phase:
            await self.kill(leader)
            await self._until_calm(now())
        self._entries.remove(leader)
        return phase

    @asynccontextmanager
    async def _measured(self, name: str, leaving: list[str] | None = None) -> AsyncIterator[Phase]:
        """Yield a new phase, and fill in what has changed at the members that keep running."""
        entries = self._entries
        staying = self._entries = [each for each in entries if each not in (leaving or ())]
        before = await asyncio.gather(*map(self._counters, staying))
        pids = {each: self.cluster.member(each).sidecar.pid for each in staying}
        used_s, began = {each: cpu_with_ended_s([pids[each]]) for each in staying}, now()
        phase = self._phase = Phase(name)
        yield phase
        for each in staying:
            more_s = cpu_with_ended_s([pids[each]]) - used_s[each]
            phase.millicores[each] = 1000 * more_s / (now() - began)
        if self._calls:
            await asyncio.wait(self._calls)
        after = await asyncio.gather(*map(self._counters, staying))
        phase.elections = max(each[0] for each in after) - max(each[0] for each in before)
        for (_, session, refused), (_, new_session, new_refused) in zip(before, after, strict=True):
            phase.lost_leases += (session != new_session) + round(new_refused - refused)
        self._entries = entries

    async def _counters(self, name: str) -> tuple[int, int, float]:
        """Return a member's term, its session, and the calls that have met an expired lease."""
        status = await _patiently(self.status, name)
        refused = await self.metric(name, "parti_gate_refused_total", reason="lease_expired")
        return status.term, status.session, refused

    async def _probe(self, name: str) -> None:
        url = f"http://{self.cluster.addresses(name).http}/readyz"
        while True:
            await asyncio.sleep(PROBE_EVERY_S)
            with suppress(OSError):
                await asyncio.to_thread(_request, url)

    async def _until_calm(self, since: float) -> None:
        phase = self._phase

        def is_over() -> bool:
            return now() > min(max(since, phase.last_failure) + CALM_S, since + PATIENCE_S)

        while not is_over():  # a call that is still running may yet fail
            await self._send(LIGHT_RATE * len(self._entries), b"", is_over)
            if self._calls:
                await asyncio.wait(self._calls)
        phase.back_s = max(phase.last_failure - since, 0)

    @asynccontextmanager
    async def _light_load(self) -> AsyncIterator[None]:
        sending = asyncio.create_task(self._send(LIGHT_RATE * len(self._entries), b"", bool))
        try:
            yield
        finally:
            sending.cancel()

    async def _send(self, rate: float, payload: bytes, is_over: Callable[[], bool]) -> None:
        """Send at this rate, whether or not answers come."""
        began, sent = now(), 0
        while not is_over():
            for _ in range(int((now() - began) * rate) - sent):
                self._begin(self._call(self._random.choice(self._entries), payload))
                sent += 1
            await asyncio.sleep(0.005)

    def _begin(self, call: Awaitable[None]) -> None:
        task = asyncio.ensure_future(call)
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)

    async def _call(self, name: str, payload: bytes, **target: int) -> None:
        phase, sent = self._phase, now()
        where = target or {"key": str(self._random.randrange(KEYS))}
        try:
            await self._clients[name].send(payload=payload, timeout=TIMEOUT_S, **where)
            phase.served += 1
        except parti.PartiError as error:
            phase.failures[error.reason.name] += 1
            phase.last_failure = max(phase.last_failure, sent)


@asynccontextmanager
async def throttled_cluster(
    folder: Path, members: int, programs: Programs = TODAY
) -> AsyncIterator[Throttled]:
    """Yield a cluster that has yet to be limited and started; attach its logs to an error."""
    names = [f"m{number + 1}" for number in range(members)]
    async with AsyncExitStack() as stack:
        group = await stack.enter_async_context(cpu_groups(names))
        cluster = Throttled(folder, group, names, programs)
        stack.push_async_callback(cluster.close)
        stack.callback(cluster.limit, Limits())  # or killed processes would take long to exit
        try:
            yield cluster
        except BaseException as error:
            error.add_note(cluster.logs())
            raise


def _request(url: str) -> None:
    """Send a request and close its response, whatever the status."""
    try:
        urllib.request.urlopen(url, timeout=TIMEOUT_S).close()
    except urllib.error.HTTPError as error:
        error.close()
