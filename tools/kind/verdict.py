"""Judge the demo by the calls that it has counted. Pure."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Call:
    """A line that `caller.py` has printed: an answer, or else an error."""

    key: str
    seconds: float = 0.0
    visit: int = 0
    epoch: int = 0
    owner: str = ""
    error: str = ""
    may_have_run: bool = False


def latest(calls: Sequence[Call]) -> dict[str, Call]:
    """Return the last call of each key."""
    return {call.key: call for call in calls}


def summary(calls: Sequence[Call]) -> str:
    """Return how the calls have ended."""
    failed = [call for call in calls if call.error]
    slowest_s = max((call.seconds for call in calls), default=0)
    text = f"{len(calls) - len(failed)} calls answered, {len(failed)} failed"
    text += f", the slowest took {slowest_s:.1f} s"
    return f"{text}; the first error: {failed[0].error}" if failed else text


def miscounted(calls: Sequence[Call]) -> list[Call]:
    """Return the answers that a second owner, a repeated call or a lost call would explain.

    An owner counts a key's visits in memory, from 1 in each epoch. It may also have counted the
    calls whose outcome is unknown.
    """
    last: dict[str, Call] = {}
    unknown: Counter[str] = Counter()
    wrong = []
    for call in calls:
        if call.error:
            unknown[call.key] += call.may_have_run
            continue
        before = last.get(call.key, Call(call.key))
        expected = before.visit + 1 if call.epoch == before.epoch else 1
        is_right = expected <= call.visit <= expected + unknown.pop(call.key, 0)
        if call.epoch < before.epoch or not is_right:
            wrong.append(call)
        last[call.key] = call
    return wrong


def judge(
    first: Sequence[Call], scaling: Sequence[Call], killing: Sequence[Call], killed: str
) -> dict[str, bool]:
    """Return each claim of the demo, and whether the calls of its three parts bear it out."""
    calls = [*first, *scaling, *killing]
    before, after = latest(scaling), latest(killing)
    moved = {call.key for call in scaling if call.epoch < before[call.key].epoch}
    orphans = [key for key, call in before.items() if call.owner == killed]
    answering = {key for key, call in after.items() if not call.error}
    owners = {(call.owner, call.epoch) for call in first}
    return {
        "every pod reached the same owner of alice": len(owners) == 1 and not first[0].error,
        f"the scale-up moved {len(moved)} keys, and none of its {len(scaling)} calls failed": (
            bool(moved) and not any(call.error for call in scaling)
        ),
        f"the {len(orphans)} keys of the killed pod were taken over, and all keys answer": (
            bool(orphans)
            and answering == before.keys()
            and all(after[key].epoch > before[key].epoch for key in orphans)
        ),
        f"no owner counted any of the {len(calls)} calls twice, or skipped one": (
            not miscounted(calls)
        ),
    }
