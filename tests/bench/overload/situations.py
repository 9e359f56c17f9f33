"""The situations that every kind of worker and caller must withstand (G6, G8).

Each starts its own cluster and reports to its `Trial`, whose `brief` shortens it for the tests.
"""

import asyncio
import copy
import itertools
import random
import traceback
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import median
from typing import Final

import uvloop

import parti
from parti_cli.dev.processes import is_running
from tests.bench.overload.service import CRASH, PARTITIONS, WAIT_S, Kind, Service, all_kinds
from tests.overload import judge
from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN, Call, arrivals_s, summary
from tests.released.programs import TODAY, Programs, released

TIMEOUT: Final = 20  # in mean handler times
BUSY_KEYS: Final = 2
TIMES: Final = {  # factors with a mean of 1
    "constant": lambda _: 1.0,
    "varying": lambda rng: rng.expovariate(1),
    "rarely long": lambda rng: (100 if rng.random() < 0.01 else 1) / 1.99,
    "a tenth slow": lambda rng: 9.1 if rng.random() < 0.1 else 0.1,
}
KEYS = defaultdict(list)  # by partition
for _key in map("k{}".format, range(4_096)):
    KEYS[parti.partition_of(_key, PARTITIONS)].append(_key)


@dataclass
class Trial:
    """One situation's run with one kind: its figures, and the targets that it missed."""

    kind: Kind
    programs: Programs = TODAY
    brief: bool = False
    lines: list[str] = field(default_factory=list)
    misses: list[str] = field(default_factory=list)

    def report(self, figures: str, *, met: bool) -> None:
        self.lines.append(f"{'ok    ' if met else 'MISSED'} {self.kind.name}: {figures}")
        if not met:
            self.misses.append(figures)

    def judge(self, figures: str, check: Callable[[], None]) -> None:
        try:
            check()
        except AssertionError as error:
            self.report(f"{figures} ({error})", met=False)
        else:
            self.report(figures, met=True)

    @asynccontextmanager
    async def serving(self, members: int = 1) -> AsyncIterator[Service]:
        """Start the kind, and wait until its partitions are spread and each has answered."""
        async with self.kind.start(members, self.programs) as service:
            async with asyncio.timeout(WAIT_S):
                while max(Counter(_owners(service)).values()) > -(-PARTITIONS // members):  # noqa: ASYNC110
                    await asyncio.sleep(0.2)
            await service.play(first := [Call(keys[0], 0, WAIT_S) for keys in KEYS.values()])
            assert all(call.timely for call in first), summary(first)
            yield service


def offered(kind: Kind, load: float, times: str, from_s: float, until_s: float) -> list[Call]:
    """Return calls at this multiple of the capacity."""
    rng, keys = random.Random(1), [KEYS[partition][0] for partition in range(BUSY_KEYS)]
    names = map("k{}".format, itertools.count()) if kind.slots else itertools.cycle(keys)
    return [
        Call(next(names), at_s, TIMEOUT * kind.work_s, kind.work_s * TIMES[times](rng))
        for at_s in arrivals_s(rng, load * _handlers(kind) / kind.work_s, from_s, until_s)
    ]


async def overload(trial: Trial) -> None:
    """Offer a multiple of the capacity, then half of it."""
    kind, timeout_s = trial.kind, TIMEOUT * trial.kind.work_s
    until_s = (3 if trial.brief else 6 if kind.slots > 8 else 12) * timeout_s
    cases = itertools.product(("constant", "varying"), (2, 5, 10))
    async with trial.serving() as service:
        for times, load in [("constant", 5)] if trial.brief else cases:
            calls = offered(kind, load, times, 0, until_s)
            after = offered(kind, 0.5, "constant", until_s, until_s + 2 * timeout_s)
            await service.play(calls + after)
            period = (calls, _handlers(kind), timeout_s, until_s)
            used = judge.used_capacity(*period)
            unknown = sum(call.outcome == UNKNOWN for call in calls) / len(calls)
            after = [call for call in after if call.sent_s > until_s + timeout_s]
            figures = f"{load}x, {times}: {used:.0%} useful, {unknown:.1%} unknown"
            if trial.brief:  # on a busy machine; without shedding, under 20 % are useful
                trial.report(figures, met=used > 0.4)
                continue
            trial.judge(figures, partial(judge.assert_useful, *period))
            if not all(call.timely for call in after):
                trial.report(f"one timeout after {load}x, {times}: {summary(after)}", met=False)
        if not trial.brief:
            await _a_tenth_slow(trial, service)


async def _a_tenth_slow(trial: Trial, service: Service) -> None:
    """Offer twice the capacity in calls of which a tenth take a tenth of their timeout."""
    kind = replace(trial.kind, work_s=trial.kind.work_s / 2)
    timeout_s = 4 * TIMEOUT * kind.work_s
    from_s, until_s = 3 * timeout_s, (6 if kind.slots else 10) * timeout_s
    calls = offered(kind, 2, "a tenth slow", 0, until_s)
    for call in calls:
        call.timeout_s = timeout_s
    await service.play(calls)
    ran = [call for call in calls if call.ended_s > from_s and call.outcome != REFUSED]
    useful = sum(call.work_s for call in ran if call.timely) / sum(call.work_s for call in ran)
    used = judge.used_capacity(calls, _handlers(kind), from_s, until_s)
    figures = f"2x, a tenth slow: {useful:.0%} of the handlers' time useful, {used:.0%} of capacity"
    trial.report(figures, met=useful >= 0.9 and used >= 0.7)


async def keeping_up(trial: Trial) -> None:
    """Offer 0.8 of the capacity to this version and to the last release, at the same time."""
    old = Trial(trial.kind, released())
    async with trial.serving() as service, old.serving() as old_service:
        for times, timeouts, until_s in (("varying", 2, 10), ("rarely long", 4, 25)):
            calls = offered(trial.kind, 0.8, times, 0, until_s)
            for call in calls:
                call.timeout_s *= timeouts
            both = calls, copy.deepcopy(calls)
            await asyncio.gather(service.play(both[0]), old_service.play(both[1]))
            now, before = (sum(not call.timely for call in each) for each in both)
            figures = f"0.8x, {times}: {now} of {len(calls)} calls fail, released: {before}"
            trial.report(figures, met=now <= before)


async def burst(trial: Trial) -> None:
    """Send a burst to one key. It is in order if the answers arrive in the order of the calls."""
    calls = [Call("k0", 0, WAIT_S) for _ in range(6_000 if trial.brief else 60_000)]
    async with trial.serving() as service:
        await service.play(calls)
    swaps = sum(a.ended_s > b.ended_s for a, b in itertools.pairwise(calls))
    whole = all(call.timely for call in calls)
    trial.report(f"burst: {summary(calls)}, {swaps} out of order", met=whole and not swaps)


async def slow_member(trial: Trial) -> None:
    """Let 5,000 calls pile up at a member whose handlers take 20 times as long."""
    async with trial.serving(2) as service:
        owners = _owners(service)
        near = service.cluster.status("m1").member_id
        slow = [KEYS[p][0] for p, owner in enumerate(owners) if owner != near]
        others = [KEYS[p][0] for p, owner in enumerate(owners) if owner == near]
        await _beside(trial, service, "a slow member", others, _pile(slow, 5_000, 1.0))


async def stuck_partitions(trial: Trial) -> None:
    """Let 2,000 calls pile up behind the stuck handlers of 16 partitions."""
    keys = [KEYS[partition][0] for partition in range(PARTITIONS)]
    async with trial.serving() as service:
        stuck = _pile(keys[:16], 2_000, 3_600)
        await _beside(trial, service, "16 stuck partitions", keys[16:], stuck)


async def hot_key(trial: Trial) -> None:
    """Offer a key four times its capacity. The other keys share its partition, if they may pass."""
    hot, *others = KEYS[0]
    if trial.kind.serial == "partition":
        others = [KEYS[partition][0] for partition in range(1, PARTITIONS)]
    calls = [Call(hot, at_s, 30, 0.02) for at_s in arrivals_s(random.Random(1), 200, 0, 9)]
    async with trial.serving() as service:
        await _beside(trial, service, "a hot key", others, calls)


async def fatal_call(trial: Trial) -> None:
    """Make a call that ends its worker, in a cluster with three workers that do not restart."""
    async with trial.serving(3) as service:
        await service.play([call := Call("k0", 0, 60, CRASH)])
        await asyncio.sleep(2)  # a process closes its connections before it has exited
        crashes = sum(not is_running(member.worker) for member in service.cluster.members())
    figures = f"a fatal call: {crashes} crashes, {call.outcome} {call.detail}"
    trial.report(figures, met=1 <= crashes <= 2 and call.outcome == UNKNOWN)


SITUATIONS: Final = {
    each.__name__: each
    for each in (overload, keeping_up, burst, slow_member, stuck_partitions, hot_key, fatal_call)
}
ISOLATION: Final = ("slow_member", "stuck_partitions", "hot_key")
PILING_S: Final = 3.0


def run(
    name: str, situation: str, programs: Programs, *, brief: bool
) -> tuple[list[str], list[str]]:
    """Run a situation in a new event loop, and return its lines and its misses."""
    trial = Trial(all_kinds()[name], programs, brief)
    try:
        uvloop.run(SITUATIONS[situation](trial))
    except Exception:  # noqa: BLE001 - the other situations still run
        trial.report(f"{situation} did not run:\n{traceback.format_exc()}", met=False)
    return trial.lines, trial.misses


def _pile(keys: Sequence[str], count: int, work_s: float) -> list[Call]:
    return [Call(keys[n % len(keys)], PILING_S * n / count, 60, work_s) for n in range(count)]


async def _beside(
    trial: Trial, service: Service, what: str, keys: Sequence[str], slow: list[Call]
) -> None:
    """Compare calls to eight of these keys beside the slow ones with a control run without them."""
    count = 40 if trial.brief else 240
    control, calls = (
        [Call(keys[n % 8], from_s + n / 40, 10, 0.05) for n in range(count)]
        for from_s in (0, PILING_S)
    )
    await service.play(control)
    await service.play(calls, [call for call in slow if call.sent_s < calls[-1].sent_s])
    share = sum(call.outcome == ANSWERED for call in calls) / len(calls)
    took, usual = (median(call.took_s for call in each) * 1000 for each in (calls, control))
    figures = f"beside {what}: {share:.1%} answered in {took:.0f} ms, alone {usual:.0f} ms"
    trial.judge(figures, partial(judge.assert_unharmed, calls, control, 4 if trial.brief else 0))


def _handlers(kind: Kind) -> int:
    return kind.slots or BUSY_KEYS


def _owners(service: Service) -> list[int]:
    states = sorted(service.cluster.partitions("m1"), key=lambda state: state.partition)
    return [state.owner for state in states]
