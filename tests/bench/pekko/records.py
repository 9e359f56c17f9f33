"""What the members record during a fault, and the figures that follow from it. This module is pure.

A member writes these lines, with times in nanoseconds of the machine's monotonic clock:

    call KEY SENT         it has sent a call
    answer KEY SENT AT    that call was answered within its timeout
    run KEY AT OWNER      its handler has begun a call; OWNER changes whenever the key moves
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from operator import attrgetter
from typing import NamedTuple

import msgspec

PROMPT_S = 1.0  # a call that takes longer is not steady service
SETTLED_S = 5.0  # of steady service, with which every run ends


class Call(NamedTuple):
    member: str
    key: str
    sent_s: float
    answered_s: float | None = None


class Execution(NamedTuple):
    member: str
    key: str
    at_s: float
    owner: str


class Records:
    """The lines of all members so far."""

    def __init__(self) -> None:
        self._answers: dict[tuple[str, str, int], int | None] = {}
        self._executions: list[tuple[str, str, int, str]] = []

    def add(self, member: str, line: str) -> None:
        match line.split():
            case ["call", key, sent]:
                self._answers[member, key, int(sent)] = None
            case ["answer", key, sent, at]:
                self._answers[member, key, int(sent)] = int(at)
            case ["run", key, at, owner]:
                self._executions.append((member, key, int(at), owner))
            case _:
                raise ValueError(f"{member} wrote a line that is no record: {line!r}")

    def calls(self, zero_ns: int = 0) -> list[Call]:
        """Return the calls, with their times in seconds since `zero_ns`."""
        return [
            Call(member, key, (sent - zero_ns) / 1e9, None if at is None else (at - zero_ns) / 1e9)
            for (member, key, sent), at in self._answers.items()
        ]

    def executions(self, zero_ns: int = 0) -> list[Execution]:
        return [
            Execution(member, key, (at - zero_ns) / 1e9, owner)
            for member, key, at, owner in self._executions
        ]


class History(msgspec.Struct, frozen=True):
    """One run of a fault, which began at the time 0."""

    faulty: str
    calls: list[Call]
    executions: list[Execution]
    running: list[str]  # the members whose processes had not exited at the end
    ended_s: float
    has_recovered: bool = True  # False if service was not steady again before the deadline

    def observed_calls(self) -> list[Call]:
        """Return the calls of the other members, without those too recent to be judged."""
        others = (call for call in self.calls if call.member != self.faulty)
        return [call for call in others if -PROMPT_S <= call.sent_s <= self.ended_s - PROMPT_S]


class Figures(NamedTuple):
    pause_s: float  # infinite without a recovery
    failed: int
    by_former_owners: int
    members_left: int

    @classmethod
    def of(cls, history: History) -> Figures:
        failed = sum(call.answered_s is None for call in history.observed_calls())
        left = sum(
            is_steady(history.calls, [member], history.ended_s, SETTLED_S)
            for member in history.running
        )
        return cls(longest_pause_s(history), failed, by_former_owners(history.executions), left)


def is_steady(calls: Iterable[Call], members: Collection[str], now_s: float, for_s: float) -> bool:
    """Return whether these members have made calls lately, and all were answered promptly."""
    until_s = now_s - PROMPT_S
    recent = [x for x in calls if x.member in members and until_s - for_s <= x.sent_s <= until_s]
    return bool(recent) and all(
        call.answered_s is not None and call.answered_s - call.sent_s <= PROMPT_S for call in recent
    )


def longest_pause_s(history: History) -> float:
    """Return the longest time from a call to the next answer for its member and key.

    Answers to earlier calls do not count. A member that has shut itself down waits only until
    its last call.
    """
    if not history.has_recovered:
        return math.inf
    judged, longest_s = set(history.observed_calls()), 0.0
    last_call_s: dict[str, float] = {}
    next_answer_s: dict[tuple[str, str], float] = {}
    for call in sorted(history.calls, key=attrgetter("sent_s"), reverse=True):
        last_s = last_call_s.setdefault(call.member, call.sent_s)
        if call.answered_s is not None:
            later_s = next_answer_s.get((call.member, call.key), math.inf)
            next_answer_s[call.member, call.key] = min(later_s, call.answered_s)
        if call in judged:
            never_s = math.inf if call.member in history.running else last_s
            end_s = next_answer_s.get((call.member, call.key), never_s)
            longest_s = max(longest_s, end_s - call.sent_s)
    return longest_s


def by_former_owners(executions: Iterable[Execution]) -> int:
    """Return how many calls an owner began after a later owner of the key had begun its first."""
    owners, count = defaultdict(list), 0
    for each in sorted(executions, key=attrgetter("at_s")):
        known, owner = owners[each.key], (each.member, each.owner)
        if owner not in known:
            known.append(owner)
        count += owner != known[-1]
    return count


def keys_by_member(executions: Iterable[Execution]) -> Counter[str]:
    """Return for each member how many keys it was the last to run."""
    latest = {each.key: each.member for each in sorted(executions, key=attrgetter("at_s"))}
    return Counter(latest.values())


def answers_by_second(history: History, seconds: range) -> list[int]:
    """Return the other members' answers in each of these seconds, until the run's end."""
    times = (call.answered_s for call in history.calls if call.member != history.faulty)
    counts = Counter(math.floor(at_s) for at_s in times if at_s is not None)
    return [counts[second] for second in seconds if second + 1 <= history.ended_s]
