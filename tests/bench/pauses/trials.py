"""One fault under steady calls, and one period of saturating load."""

import asyncio
import itertools
import random
import signal
from collections import Counter, defaultdict
from collections.abc import Iterable
from time import monotonic
from typing import NamedTuple

import aiohttp

import parti
from parti_shard.limits import RouterLimits
from tests.bench.pauses.cluster import APPLICATION, Cluster, Pod
from tests.bench.pauses.plan import ENTITY_WAYS
from tests.bench.usage import cpu_s
from tests.support.waiting import eventually

STEP_S = 0.025  # between two calls of a key, whether or not the first was answered
ENTITY_STEP_S = 0.1  # each call of an entity waits for the commit of the one before it
KEYS = [f"k{number}" for number in range(30)]
RECOVERY_S_MAX = 90
AFTER_RESUMING_S = 1.0  # in which a former owner could begin handlers


class Call(NamedTuple):
    key: str
    sent_s: float
    ended_s: float
    error: str


class Trial(NamedTuple):
    pause_s: float  # of the faulty member's keys
    others_pause_s: float
    overlaps: int
    errors: dict[str, int]


def longest_pause_s(calls: Iterable[Call], keys: Iterable[str], now_s: float) -> float:
    """Return the longest time from a call until its key answered that call or any other."""
    longest_s, calls = 0.0, list(calls)
    for key in keys:
        own = [call for call in calls if call.key == key]
        answers_s = [*sorted(call.ended_s for call in own if not call.error), now_s]
        for call in own:
            answer_s = next(each for each in answers_s if each >= call.sent_s)
            longest_s = max(longest_s, answer_s - call.sent_s)
    return longest_s


def late_handlers(lines: Iterable[str]) -> int:
    """Count the handlers that began after one of the same key with a higher epoch."""
    newest, late = Counter(), 0
    rows = ((float(at), key, int(epoch)) for at, key, epoch in map(str.split, lines))
    for _, key, epoch in sorted(rows):
        late += epoch < newest[key]
        newest[key] = max(newest[key], epoch)
    return late


class Caller:
    """Calls keys through the healthy pods. Calls through the victim count only for overlaps."""

    def __init__(self, healthy: list[Pod], victim: Pod, keys: list[str], step_s: float) -> None:
        self._step_s = step_s
        self.calls: list[Call] = []
        self.answers: Counter[tuple[str, str]] = Counter()  # by key and number
        self._healthy, self._victim, self._keys = healthy, victim, keys
        self._answered_from_s = dict.fromkeys(keys, 0.0)  # when the newest answered call was sent

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            due_s = monotonic()
            for pod in itertools.cycle(self._healthy):
                for key in self._keys:
                    group.create_task(self._call(pod, key))
                group.create_task(self._call(self._victim, self._keys[0]))
                due_s += self._step_s
                await asyncio.sleep(due_s - monotonic())

    async def _call(self, pod: Pod, key: str) -> None:
        sent_s, error = monotonic(), ""
        try:
            self.answers[key, (await pod.call(key)).split()[1]] += 1
        except aiohttp.ClientResponseError as failure:
            error = str(failure.status)
        except parti.PartiError as failure:
            error = f"{type(failure).__name__} ({failure.reason.name})"
        except (aiohttp.ClientError, TimeoutError) as failure:
            error = type(failure).__name__
        if pod is not self._victim:
            self.calls.append(Call(key, sent_s, monotonic(), error))
            if not error:
                self._answered_from_s[key] = max(self._answered_from_s[key], sent_s)

    async def until_all_answer(self) -> None:
        """Wait until each key has answered a call that is sent after a fault has taken effect."""
        since_s = monotonic() + 0.1
        async with asyncio.timeout(RECOVERY_S_MAX):
            while min(self._answered_from_s.values()) < since_s:  # noqa: ASYNC110
                await asyncio.sleep(STEP_S)


async def _inject(cluster: Cluster, fault: str, victim: Pod) -> None:
    action, _, part = fault.partition("-")
    if action != "cut":
        parts = [part] if part in victim.processes else []
        victim.signal(signal.SIGKILL if action == "kill" else signal.SIGSTOP, *parts)
    if action in ("lose", "cut"):
        await asyncio.to_thread(cluster.isolate, victim)


async def measure_fault(cluster: Cluster, fault: str, victim: Pod) -> Trial:
    """Inject the fault until all keys answer again. Then resume what is frozen or cut off."""
    healthy, keys = [pod for pod in cluster.pods if pod is not victim], defaultdict(list)
    for key in KEYS:
        keys[(await healthy[0].call(key)).split()[0]].append(key)
    own, others = keys[victim.name][:2], [keys[pod.name][0] for pod in healthy]
    assert own, f"{victim.name} owns none of the keys"
    if fault.endswith("-app"):  # a partition that has just moved would be suspected of the fault
        await asyncio.sleep(RouterLimits().suspect_ms / 1000)
    handlers, has_entities = cluster.folder / "handlers", cluster.way in ENTITY_WAYS
    caller = Caller(healthy, victim, own + others, ENTITY_STEP_S if has_entities else STEP_S)
    late_before = late_handlers(handlers.read_text().splitlines())
    async with asyncio.TaskGroup() as group:
        calling = group.create_task(caller.run())
        await caller.until_all_answer()
        await asyncio.sleep(random.uniform(0, 0.4))  # any moment between two renewals
        await _inject(cluster, fault, victim)
        await caller.until_all_answer()
        if fault in ("lose-node", "cut"):
            await asyncio.to_thread(cluster.reconnect)
        victim.signal(signal.SIGCONT)
        await asyncio.sleep(0 if fault.startswith("kill") else AFTER_RESUMING_S)
        await caller.until_all_answer()
        calling.cancel()
    overlaps = late_handlers(handlers.read_text().splitlines()) - late_before
    if has_entities:  # two owners would both answer with the same count
        overlaps = sum(times > 1 for times in caller.answers.values())
    pauses_s = (longest_pause_s(caller.calls, some, monotonic()) for some in (own, others))
    return Trial(*pauses_s, overlaps, Counter(call.error for call in caller.calls if call.error))


class Load(NamedTuple):
    idle_millicores: float  # of a sidecar
    calls_per_s: float
    expiries: int
    elections: int


def _answered(cluster: Cluster) -> list[int]:
    """Return how many calls of each pod's load have been answered."""
    paths = (cluster.folder / f"{pod.name}.answered" for pod in cluster.pods)
    return [sum(map(int, path.read_text().split())) if path.exists() else 0 for path in paths]


async def measure_load(cluster: Cluster, seconds: float) -> Load:
    """Measure the idle sidecars briefly, and then let every pod send as much as it can."""
    sidecars, idle_s = [pod.processes["sidecar"].pid for pod in cluster.pods], min(seconds, 10)
    used_s = cpu_s(sidecars)
    await asyncio.sleep(idle_s)
    millicores = 1_000 * (cpu_s(sidecars) - used_s) / idle_s / len(sidecars)
    expiries, terms = cluster.expiries(), cluster.terms()
    for pod in cluster.pods:
        pod.spawn("load", *APPLICATION, "load")
    await eventually(lambda: all(_answered(cluster)), "every pod sends", RECOVERY_S_MAX)
    answered = sum(_answered(cluster))
    await asyncio.sleep(seconds)
    for pod in cluster.pods:
        assert all(each.poll() is None for each in pod.processes.values()), f"{pod.name} has failed"
    answered = sum(_answered(cluster)) - answered
    expiries, terms = cluster.expiries() - expiries, cluster.terms() - terms
    return Load(millicores, answered / seconds, expiries, terms)
