"""Watches the pods of a namespace, and notes when each one reaches the stages of its life."""

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise

from tests.kube.testbed.api import condition
from tests.kube.testbed.kubectl import Kubectl

STARTING = ("created", "scheduled", "sidecar runs", "sidecar started", "server runs", "ready")
STAGES = ("deleted", "gone", *STARTING)


@dataclass
class Life:
    """One pod, as last seen, and the monotonic time at which it has reached each stage."""

    pod: dict
    reached_s: dict[str, float] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.pod["metadata"]["name"]


def stages_of(event: dict) -> list[str]:
    """Return the stages that the pod of a watch event has reached."""
    pod = event["object"]
    sidecars = pod["status"].get("initContainerStatuses", [])
    servers = pod["status"].get("containerStatuses", [])
    reached = {
        "created": True,
        "scheduled": pod["spec"].get("nodeName"),
        "sidecar runs": any("running" in each["state"] for each in sidecars),
        "sidecar started": any(each.get("started") for each in sidecars),
        "server runs": any("running" in each["state"] for each in servers),
        "ready": condition(pod, "Ready") == "True",
        "deleted": pod["metadata"].get("deletionTimestamp"),
        "gone": event["type"] == "DELETED",
    }
    return [stage for stage, is_reached in reached.items() if is_reached]


@contextmanager
def watched(kubectl: Kubectl, selector: str) -> Iterator[dict[str, Life]]:
    """Yield the lives of the selected pods by UID, which a thread keeps up to date."""
    lives: dict[str, Life] = {}
    arguments = ("get", "pods", f"--selector={selector}", "--watch", "--output-watch-events")
    command = kubectl.command(*arguments, "--output=json")

    def follow(lines):
        for event in map(json.loads, lines):
            life = lives.setdefault(event["object"]["metadata"]["uid"], Life(event["object"]))
            life.pod = event["object"]
            for stage in stages_of(event):
                life.reached_s.setdefault(stage, time.monotonic())

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        thread = threading.Thread(target=follow, args=(watch.stdout,))
        thread.start()
        try:
            yield lives
        finally:
            watch.kill()
            thread.join()


def durations(lives: list[Life], began_s: float) -> list[dict[str, float]]:
    """Return, for each pod that has changed since `began_s`, the seconds until each of its stages.

    A replaced pod and its successor count as one. The first stage counts from the latest moment at
    which another pod became ready, or else from `began_s`.
    """
    moments: dict[str, dict[str, float]] = {}
    for life in lives:
        new = {stage: at_s for stage, at_s in life.reached_s.items() if at_s >= began_s}
        moments.setdefault(life.name, {}).update(new)
    ready_s = [began_s, *(each["ready"] for each in moments.values() if "ready" in each)]
    found = []
    for each in filter(None, moments.values()):
        stages = [stage for stage in STAGES if stage in each]
        since_s = max(at_s for at_s in ready_s if at_s <= each[stages[0]])
        times_s = pairwise([since_s, *map(each.get, stages)])
        found.append({s: end_s - at_s for s, (at_s, end_s) in zip(stages, times_s, strict=True)})
    return found
