"""Writes `cases.json`, which the Go and TypeScript tests replay: `python -m tests.overload.cases`.

A case is for a queue with `slots` places. Of each caller, the last `kept` calls must be answered in
time. Answers must use the share `useful` of the capacity from `from_ms` to `until_ms`.
"""

import json
import random
from functools import partial
from pathlib import Path

from tests.overload import harm, queues

PATH = Path(__file__).with_name("cases.json")
SEEDS = {
    queues.Lane: {
        harm.fitting: (1, 2),
        harm.impatient: (1, 41, 133, 401),
        harm.recovery: (1, 2, 3, 242),
        harm.overload: (1, 87, 127, 247),
    },
    queues.Owner: {
        harm.fitting: (1,),
        harm.impatient: (1, 2),
        harm.recovery: (30, 66, 98, 510),
        harm.overload: (1,),
    },
}


def _ms(seconds):
    return round(seconds * 1000)


def _written(queue, check, seed):
    case = check(random.Random(seed), queue.slots, partial(queues.play, queue))
    useful, from_s, until_s = case.useful or (0, 0, 0)
    kept = set(map(id, case.kept))
    callers = [
        {
            "timeout_ms": _ms(caller.calls[0].timeout_s),
            "window": caller.window,
            "batch": caller.batch,
            "kept": sum(id(call) in kept for call in caller.calls),
            "at_ms": [_ms(call.sent_s) for call in caller.calls],
            "work_ms": [_ms(call.work_s) for call in caller.calls],
        }
        for caller in case.callers
    ]
    about = {"name": f"{check.__name__} {seed}", "slots": queue.slots, "useful": useful}
    period = {"from_ms": _ms(from_s), "until_ms": _ms(until_s)}
    return json.dumps({**about, **period, "callers": callers}, separators=(",", ":"))


def text():
    """Return the file's content, with one case on each line."""
    lines = [
        _written(queue, check, seed)
        for queue, checks in SEEDS.items()
        for check, seeds in checks.items()
        for seed in seeds
    ]
    return "[\n" + ",\n".join(lines) + "\n]\n"


if __name__ == "__main__":
    PATH.write_text(text())
