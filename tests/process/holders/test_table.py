"""Each holder of a lease or lock meets each fault, with real processes and one judge."""

from pathlib import Path

import pytest

from parti._limits import HANDLER_THREADS
from tests.process.holders.judge import Note, late_notes
from tests.process.holders.scenarios import (
    FAULTS,
    Holder,
    lose_lock,
    lose_partition,
    lose_turn,
    scene_of,
)
from tests.released.programs import TODAY
from tests.support.sdks import go_worker_app, typescript_app

HERE = Path(__file__).parent
# The work runs in a child of the command, as in a script.
SCRIPT = """cd "$0" && note() { echo "$PARTI_MEMBER $1 $PARTI_LOCK_TOKEN $n" >>notes; }
(for n in 0 1 2; do
  note begin; while [ -e "hold-$PARTI_MEMBER" ]; do sleep 0.05; done; note end
done); true"""


def python(kind):
    return lambda: TODAY.with_sdk("tests.process.holders.programs", kind)


def go(kind):
    return lambda: [*go_worker_app(HERE / "go"), kind]


def typescript():
    return [*typescript_app(HERE / "typescript"), "lock"]


def parti_lock():
    return TODAY.with_sdk("parti_cli.main", "lock", "lock", "--ttl=3", "--", "sh", "-c", SCRIPT)


HOLDERS = {
    "Python coroutine": Holder(python("coroutine"), "messages"),
    "Python generator": Holder(python("generator"), "messages", at_once=HANDLER_THREADS),
    "Go worker": Holder(go("worker"), "messages"),
    "Python consumer": Holder(python("consumer"), "records"),
    "Go consumer": Holder(go("consumer"), "records"),
    "entity host": Holder(python("entities"), "entities"),
    "gateway": Holder(python("http"), "gateway"),
    "Python lock": Holder(python("lock"), "lock"),
    "Python sync lock": Holder(python("sync_lock"), "lock"),
    "Go lock": Holder(go("lock"), "lock", queues_again=True),
    "TypeScript lock": Holder(typescript, "lock", queues_again=True),
    "parti lock": Holder(parti_lock, "command"),
}
IN_EVERY_RUN = {
    ("Python generator", "frozen sidecar", "backlog"),
    ("Go worker", "frozen sidecar", "move"),
    ("Go lock", "frozen holder", "wait"),
}


def rows():
    """Yield each holder with each fault at each moment. Every row is a distinct case of G1."""
    for name, holder in HOLDERS.items():
        for fault in FAULTS:
            for moment in ("backlog", "wait" if holder.is_lock else "move"):
                marks = () if (name, fault, moment) in IN_EVERY_RUN else pytest.mark.long
                yield pytest.param(name, fault, moment, marks=marks)


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("name", "fault", "moment"), list(rows()))
async def test_nothing_begins_after_the_next_holder_has_begun(tmp_path, name, fault, moment):
    async with scene_of(tmp_path, HOLDERS[name], fault) as scene:
        if moment == "wait":
            await lose_turn(scene)
        elif scene.holder.is_lock:
            await lose_lock(scene)
        else:
            await lose_partition(scene, moving=moment == "move")


@pytest.mark.parametrize("what", ["begin", "graceful", "end"])
def test_the_judge_lets_a_former_holder_only_end_its_work(what):
    former, successor = Note("m2", what, 1, "a"), Note("m1", "begin", 2, "b")
    assert not late_notes([former, successor])
    assert late_notes([successor, former]) == ([] if what == "end" else [former])
