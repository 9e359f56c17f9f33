"""Rolls of the model, recorded as text, so that the side effects of a new rule appear in a diff.

A line shows a pass that differs from the one before: the second, each pod as `image/partitions`,
what Helm would conclude, the roll's phase and reason, and the actions and Events. After a pod, `?`
means unready, `d` drained, `c` cordoned and `r` removed. `creates` is the image of a created pod.

`PARTI_RECORD_ROLLS=1` rewrites the files in `rolls/`.
"""

import os
import re
from pathlib import Path

import pytest

from parti_operator.observed import Intent, NodeState
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan.model_limits import Limited
from tests.parti_operator.plan.model_operator import run, settle

FOLDER = Path(__file__).parent / "rolls"


class Recording:
    def __init__(self, replicas, **spec):
        template = {"spec": {"containers": [{"name": "app", "image": "v1"}]}}
        self.model = Limited(
            nodes=replicas, replicas=replicas, partitions=4 * replicas, template=template, **spec
        )
        settle(self.model)
        for _ in range(20):
            self.model.tick()
        self.began_ms, self.lines, self.last = self.model.now_ms, [], ""

    def release(self, image):
        self.lines.append(f"-- release {image}")
        self.model.set_image(image)

    def work(self, passes, pause_ms=0):
        for _ in range(passes):
            line = self._describe(run(self.model))
            if line != self.last:
                self.lines.append(f"{(self.model.now_ms - self.began_ms) / 1000:5.1f} {line}")
            self.last = line
            self.model.tick()
            self.model.now_ms += pause_ms

    def _describe(self, made):
        model, roll = self.model, made.status.get("roll", {})
        falls_back = model.objects().stateful_set.falls_back
        parts = (
            " ".join(map(self._pod, range(model.replicas))),
            f"creates {model.current_revision if falls_back else model.revision}",
            verdict(model.resource),
            f"{roll['phase']}: {roll['reason']}" if roll else "",
            " ".join([*(each.name for each in made.actions), *(e.reason for e in made.events)]),
        )
        line = " | ".join(filter(None, parts)).replace("orders-", "#")
        for revision in model.templates:
            line = line.replace(revision, model.application(revision)["image"])
        return re.sub(r"\d{4}-[\d-]+T[\d:]+Z", "TIME", line)

    def _pod(self, ordinal):
        pod, cluster = self.model.pods.get(ordinal), self.model.cluster
        if pod is None:
            return "-"
        member = cluster.members.get(pod.disk.member_id)
        intent = member.intent.value[0] if member and member.intent is not Intent.NONE else ""
        owned = cluster.owned(member.member_id) if member else 0
        return f"{pod.revision}/{owned}{intent}{'' if self.model.is_ready(pod) else '?'}"


def good(roll):
    roll.release("v2")
    roll.work(110)


def bad_then_reverted(roll):
    roll.release("bad")
    roll.work(30, 1_000)
    roll.lines.append("-- an old pod is deleted")
    roll.model.pods[1].ending = 1
    roll.work(10)
    roll.release("v1")
    roll.work(20)


def crash_then_corrected(roll):
    roll.release("fragile")
    roll.work(20)
    good(roll)


def old_applications_down(roll):
    roll.release("v2")
    roll.work(12)
    roll.lines.append("-- two old applications fail")
    roll.model.pods[0].broken = roll.model.pods[1].broken = True
    roll.work(80, 1_000)


def scaled_meanwhile(roll):
    roll.release("v2")
    for replicas, passes in ((4, 12), (3, 16), (5, 60)):
        roll.lines.append(f"-- {replicas} replicas")
        roll.model.edit(replicas=replicas)
        roll.work(passes)


def full_quota(roll):
    roll.model.quota = 3
    roll.model.edit(replicas=4)
    roll.work(2)
    good(roll)


def dead_node(roll):
    roll.model.nodes[roll.model.pods[2].node] = NodeState.UNREACHABLE
    roll.work(10)
    roll.release("v2")
    roll.work(90, 500)
    roll.lines.append("-- the node returns")
    roll.model.nodes = dict.fromkeys(roll.model.nodes, NodeState.READY)
    roll.work(30)


def held_then_reverted(roll):
    roll.release("raising")
    roll.work(30, 1_000)
    roll.release("v1")
    roll.work(20)


ROLLS = {
    "three-pods": (good, 3, {}),
    "one-pod": (good, 1, {}),
    "min-ready": (good, 5, {"minReadySeconds": 3}),
    "batches": (good, 8, {"rollingUpdate": {"maxUnavailable": 2}}),
    "bad-then-reverted": (bad_then_reverted, 4, {}),
    "crash-then-corrected": (crash_then_corrected, 3, {"minReadySeconds": 3}),
    "old-applications-down": (old_applications_down, 4, {"minReadySeconds": 10}),
    "scaled-meanwhile": (scaled_meanwhile, 4, {}),
    "full-quota": (full_quota, 3, {}),
    "held-then-reverted": (held_then_reverted, 5, {"rollingUpdate": {"holdOnErrors": True}}),
    "dead-node": (dead_node, 5, {}),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", ROLLS)
def test_a_roll_goes_as_recorded(name):
    story, replicas, spec = ROLLS[name]
    roll = Recording(replicas, **spec)
    story(roll)
    path = FOLDER / f"{name}.txt"
    if os.environ.get("PARTI_RECORD_ROLLS"):
        path.write_text("\n".join([*roll.lines, ""]))
    assert roll.lines == path.read_text().splitlines()
