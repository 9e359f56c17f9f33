"""A model of Kubernetes that refuses things: invalid templates, and pods for which it has no room.

Pods that wait compete for free room in a random order, so one may take the place of a replaced pod.
"""

from dataclasses import replace
from random import Random

from parti_operator.observed import PodProblem
from parti_operator.plan import upkeep
from parti_operator.plan.model.timestamps import as_text
from tests.parti_operator.plan.model_harness import Harness

FULL_QUOTA = PodProblem("FailedCreate", "exceeded quota: pods")
INVALID_PORT = 1  # stands for any value that the API server refuses, in each object that has it


class InvalidError(Exception):
    """The API server refuses an object for good."""


class Limited(Harness):
    """Runs at most `quota` or `node_room` pods, and none of the image `huge`."""

    quota = node_room = 1_000
    refused_template = None

    def __init__(self, *, seed=0, **spec):
        self.chance = Random(seed)
        super().__init__(**spec)

    def application(self, revision):
        return self.templates[revision]["spec"]["containers"][0]

    def observe(self, objects, replies, *, live):
        seen = super().observe(objects, replies, live=live)
        missing = set(range(self.replicas)) - self.pods.keys()
        refused = {f"orders-{o}": FULL_QUOTA for o in missing if len(self.pods) >= self.quota}
        seen = replace(seen, refused_pods=refused, optional_kinds=frozenset({"CronJob"}))
        if self.refused_template is None:
            return seen
        return replace(seen, refused_template=self.refused_template)

    def _apply(self, action):
        spec = action.child.get("spec", {})
        holders = spec["template"]["spec"]["containers"] if "template" in spec else [spec]
        if any(INVALID_PORT in port.values() for each in holders for port in each.get("ports", ())):
            seen = self.observe(self.objects(), self.replies(), live=True)
            self.refused_template = upkeep.refused_template(action, seen, "invalid port")
            raise InvalidError("invalid port")
        super()._apply(action)

    def _pod_seen(self, pod):
        seen = super()._pod_seen(pod)
        if pod.node:
            return seen
        return replace(seen, problem=PodProblem("Unschedulable", since=as_text(pod.since_ms)))

    def _control_pods(self):
        if self.replicas:
            self._control_revisions()
        ordinals = self.chance.sample(range(self.replicas), self.replicas)
        for ordinal in ordinals:
            if ordinal not in self.pods:
                self._start_pod(ordinal)
        for pod in filter(None, map(self.pods.get, ordinals)):
            if not pod.node and (node := self._place(self.claims[pod.ordinal])):
                pod.node, pod.since_ms = node, self.now_ms  # it counts as unready from its launch
        super()._control_pods()

    def _start_pod(self, ordinal):
        if len(self.pods) < self.quota:
            super()._start_pod(ordinal)

    def _place(self, claim):
        pod = self.pods.get(claim.ordinal)
        if pod is None or pod.ending or self.application(pod.revision)["image"].startswith("huge"):
            return ""
        is_full = sum(bool(each.node) for each in self.pods.values()) >= self.node_room
        return "" if is_full else super()._place(claim)
