"""Inject the planned faults into a running cluster, and undo them."""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import permutations
from typing import Final

from parti_cli.dev.cluster import Part
from parti_cli.errors import CliError
from parti_proto import admin_pb2
from tests.process.chaos.harness import ChaosHarness
from tests.process.chaos.load import Load
from tests.process.chaos.network import Pair
from tests.process.chaos.plan import Injection, Kind, Lane, injections
from tests.process.chaos.ways import CLEAR, Condition

MEMBERS_MIN: Final = 3
MEMBERS_MAX: Final = 5
CUT: Final = Condition(cut=True)
AGAIN_S: Final = 0.5
RETRY_FOR_S: Final = 90.0  # how long an admin call is retried; a cut may make it fail

OnJoined = Callable[[str], Awaitable[None]]

log = logging.getLogger(__name__)

_PARTS: Final = {
    Kind.KILL_SIDECAR: Part.SIDECAR,
    Kind.KILL_WORKER: Part.WORKER,
    Kind.FREEZE_SIDECAR: Part.SIDECAR,
    Kind.FREEZE_WORKER: Part.WORKER,
}


class Nemesis:
    """Injects the faults of one run. `done` counts them by kind."""

    def __init__(self, harness: ChaosHarness, load: Load, on_joined: OnJoined) -> None:
        self.done: Counter[Kind] = Counter()
        self._harness = harness
        self._load = load
        self._on_joined = on_joined
        self._members = harness.cluster.running()
        self._leader = self._members[0]  # as last known
        self._stopping = asyncio.Event()
        self._acts: dict[Kind, Callable[[Injection], Awaitable[None]]] = {
            Kind.JOIN: self._join,
            Kind.DRAIN: self._drain,
            Kind.REMOVE: self._remove,
            Kind.RESTART: self._restart,
            Kind.FULL_RESTART: self._full_restart,
            Kind.RESET: self._reset,
            Kind.HALF_OPEN: self._half_open,
            Kind.SLOW_DISK: self._slow_disk,
            Kind.SLOW_DISK_OF_LEADER: self._slow_disk,
        }

    async def inject_for(self, seed: int, seconds: float) -> None:
        """Inject the faults planned for `seed` for `seconds`, then undo them all."""
        self._stopping.clear()
        async with asyncio.TaskGroup() as lanes:
            for lane in Lane:
                lanes.create_task(self._run(lane, seed))
            await asyncio.sleep(seconds)
            self._stopping.set()
            self._harness.network.heal()

    # --- lanes ---

    async def _run(self, lane: Lane, seed: int) -> None:
        for injection in injections(lane, seed):
            await self._pause(injection.rest_ms)
            if not self._stopping.is_set():
                await self._find_leader()
            if self._stopping.is_set():  # check again: a frozen member delays the lookup
                return
            log.info("%s", injection)
            await self._act(injection)
            self.done[injection.kind] += 1

    async def _act(self, injection: Injection) -> None:
        kind = injection.kind
        if kind in self._acts:
            await self._acts[kind](injection)
        elif kind.startswith("kill"):
            await self._kill(injection)
        elif kind.startswith("freeze"):
            await self._freeze(injection)
        else:
            await self._degrade_network(injection)

    async def _pause(self, ms: int) -> None:
        """Sleep for `ms`, or until the run is stopping."""
        with suppress(TimeoutError):
            async with asyncio.timeout(ms / 1000):
                await self._stopping.wait()

    async def _find_leader(self) -> None:
        """Ask all members for the leader; keep the last known one if none names it."""
        asked = (self._harness.leader(name) for name in self._members)
        for answer in await asyncio.gather(*asked, return_exceptions=True):
            if isinstance(answer, str) and answer:
                self._leader = answer
            elif isinstance(answer, Exception) and not isinstance(answer, CliError):
                raise answer

    def _victim(self, injection: Injection) -> str:
        if "leader" in injection.kind and self._leader in self._members:
            return self._leader
        return self._members[injection.victim % len(self._members)]

    def _others(self, member: str) -> list[str]:
        return [name for name in self._members if name != member]

    # --- processes ---

    async def _kill(self, injection: Injection) -> None:
        await self._harness.kill(self._victim(injection), part=_PARTS.get(injection.kind, Part.ALL))
        await self._pause(injection.for_ms)
        await asyncio.to_thread(self._harness.cluster.start_ended)

    async def _freeze(self, injection: Injection) -> None:
        victim, part = self._victim(injection), _PARTS.get(injection.kind, Part.ALL)
        self._harness.pause(victim, part)
        try:
            await self._pause(injection.for_ms)
        finally:
            self._harness.resume(victim, part)

    async def _full_restart(self, injection: Injection) -> None:
        await self._harness.kill(*self._members)
        await self._pause(injection.for_ms)
        await asyncio.to_thread(self._harness.cluster.start_ended)

    async def _restart(self, injection: Injection) -> None:
        await asyncio.to_thread(self._harness.cluster.restart, self._victim(injection))

    # --- membership ---

    async def _join(self, injection: Injection) -> None:
        if len(self._members) >= MEMBERS_MAX:
            await self._remove(injection)
        name = await asyncio.to_thread(self._harness.cluster.add)
        self._members.append(name)
        await self._on_joined(name)

    async def _remove(self, injection: Injection) -> None:
        if len(self._members) <= MEMBERS_MIN:
            await self._join(injection)
        victim = self._victim(injection)
        self._members.remove(victim)
        await self._load.leave(victim)
        await self._retry(lambda: asyncio.to_thread(self._harness.cluster.remove, victim))

    async def _drain(self, injection: Injection) -> None:
        victim = self._victim(injection)
        await self._retry(lambda: self._intend(victim, admin_pb2.INTENT_DRAIN))
        await self._pause(injection.for_ms)
        await self._retry(lambda: self._intend(victim, admin_pb2.INTENT_NONE))

    async def _intend(self, member: str, intent: admin_pb2.Intent) -> None:
        await self._harness.set_intent(member, intent, asked=self._others(member)[0])

    async def _retry(self, order: Callable[[], Awaitable[None]]) -> None:
        """Retry an admin operation until it succeeds; a cut may make it fail."""
        async with asyncio.timeout(RETRY_FOR_S):
            while True:
                try:
                    await order()
                except CliError as error:
                    log.info("retrying after: %s", error)
                else:
                    return
                await asyncio.sleep(AGAIN_S)

    # --- network ---

    async def _degrade_network(self, injection: Injection) -> None:
        pairs, condition = self.pairs(injection), condition_of(injection)
        self._harness.network.change(pairs, condition)
        await self._pause(injection.for_ms)
        self._harness.network.change(pairs, CLEAR)

    def pairs(self, injection: Injection) -> list[Pair]:
        """Return the (source, target) pairs that a network fault affects."""
        victim = self._victim(injection)
        others = self._others(victim)
        other = others[injection.other % len(others)]
        there, back = [(victim, each) for each in others], [(each, victim) for each in others]
        match injection.kind:
            case Kind.CUT_ONE_WAY:
                return [(victim, other)]
            case Kind.CUT_PAIR:
                return [(victim, other), (other, victim)]
            case Kind.DEAF:
                return back
            case Kind.MUTE:
                return there
            case Kind.CUT_OFF | Kind.CUT_OFF_LEADER:
                return there + back
            case _:
                return list(permutations(self._members, 2))

    async def _reset(self, injection: Injection) -> None:
        victim = self._victim(injection)
        for other in self._others(victim):
            for relay in self._harness.network.between(victim, other):
                relay.reset()

    async def _half_open(self, injection: Injection) -> None:
        victim = self._victim(injection)
        others = self._others(victim)
        for relay in self._harness.network.between(victim, others[injection.other % len(others)]):
            relay.half_open()

    # --- disks ---

    async def _slow_disk(self, injection: Injection) -> None:
        victim = self._victim(injection)
        self._harness.set_disk(victim, injection.strength)
        await self._pause(injection.for_ms)
        self._harness.set_disk(victim, 0)


def condition_of(injection: Injection) -> Condition:
    """Return the link condition that implements a network fault."""
    match injection.kind:
        case Kind.DELAY:
            return Condition(delay_ms=injection.strength)
        case Kind.THROTTLE:
            return Condition(bytes_per_s=injection.strength)
        case _:
            return CUT
