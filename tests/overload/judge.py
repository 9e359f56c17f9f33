"""The judge of useful work: counts timely answers, for each key against a control run.

The judge of safety accepts any honest failure, so a cluster that answers nothing passes it. This
one does not. Callers must be open-loop: they send at the times of `arrivals_s`, whatever the
cluster answers. The judge reads no clock, so it serves virtual and real time alike.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median

ANSWERED, REFUSED, UNKNOWN, FAILED = "answered", "not executed", "unknown", "failed"
USEFUL_SHARE = 0.9


@dataclass(slots=True)
class Call:
    """One call as its caller saw it. `outcome` is empty until it has ended."""

    key: str
    sent_s: float
    timeout_s: float
    work_s: float = 0.0  # the time that its handler needs
    outcome: str = ""
    ended_s: float = 0.0
    detail: str = ""  # the reason of a failure, for the report

    @property
    def took_s(self) -> float:
        return self.ended_s - self.sent_s

    @property
    def timely(self) -> bool:
        return self.outcome == ANSWERED and self.took_s <= self.timeout_s


def arrivals_s(rng: random.Random, per_s: float, from_s: float, until_s: float) -> Iterator[float]:
    """Yield the times of independent calls at this mean rate."""
    at_s = from_s
    while (at_s := at_s + rng.expovariate(per_s)) < until_s:
        yield at_s


def summary(calls: Iterable[Call]) -> dict[str, int]:
    """Return the number of calls by outcome and reason."""
    return dict(Counter(f"{call.outcome or 'open'} {call.detail}".strip() for call in calls))


def assert_unharmed(calls: Sequence[Call], control: Sequence[Call], slack_s: float = 0.0) -> None:
    """Assert G6 for calls that need not wait for the slow part. `control` ran without that part.

    In all, 99 % as many are answered in time. Each key gets 90 % of its answers, in at most twice
    the median time plus `slack_s`, so that the sum cannot hide a starved key.
    """
    share, expected = _timely_share(calls), _timely_share(control)
    assert expected > 0.9, f"the control run itself fails: {summary(control)}"
    assert share >= 0.99 * expected, f"{share:.1%} of other calls are answered: {summary(calls)}"
    by_key = _by_key(calls)
    for key, usual in _by_key(control).items():
        own = by_key[key]
        assert _timely_share(own) >= 0.9 * _timely_share(usual), f"key {key}: {summary(own)}"
        took_s, usual_s = (median(call.took_s for call in each) for each in (own, usual))
        assert took_s <= 2 * usual_s + slack_s, f"key {key}: {took_s:.3f} s, not {usual_s:.3f} s"


def used_capacity(calls: Iterable[Call], handlers: int, from_s: float, until_s: float) -> float:
    """Return the share of these handlers' time in this period that led to timely answers."""
    useful_s = sum(
        max(0.0, min(call.ended_s, until_s) - max(call.ended_s - call.work_s, from_s))
        for call in calls
        if call.timely
    )
    return useful_s / (handlers * (until_s - from_s))


def assert_useful(
    calls: Sequence[Call], handlers: int, from_s: float, until_s: float, share: float = USEFUL_SHARE
) -> None:
    """Assert G8 for an overload: answers use this share of the capacity, the rest is refused."""
    used = used_capacity(calls, handlers, from_s, until_s)
    assert used >= share, f"answers use {used:.0%} of the capacity: {summary(calls)}"
    assert_surplus_refused(calls)


def assert_surplus_refused(calls: Sequence[Call]) -> None:
    """Assert that all but 2 % of the calls were answered or refused as not executed."""
    unclear = sum(call.outcome not in (ANSWERED, REFUSED) for call in calls) / len(calls)
    assert unclear <= 0.02, f"{unclear:.1%} of the calls end unknown: {summary(calls)}"


def _timely_share(calls: Sequence[Call]) -> float:
    assert calls, "no call was made"
    return sum(call.timely for call in calls) / len(calls)


def _by_key(calls: Iterable[Call]) -> dict[str, list[Call]]:
    by_key = defaultdict(list)
    for call in calls:
        by_key[call.key].append(call)
    return by_key
