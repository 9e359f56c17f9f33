"""A model of kube-scheduler, and of what the operator may know about nodes and volumes.

As the real scheduler does, it ignores all spread constraints if the nodes lack the label of one.
Where nothing spreads the pods, they all go to the node that it likes best.
"""

from dataclasses import dataclass, field, replace
from random import Random

from parti_operator.observed import NodeState

HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


@dataclass
class Scheduler:
    """Places the pods of a model that has it as its `scheduler`."""

    random: Random = field(default_factory=lambda: Random(0), repr=False)
    zones: int = 0  # 0: the nodes have no zone label
    reads_nodes: bool = True  # whether the operator may read nodes and volumes
    has_local_disks: bool = False
    puts_back: bool = False  # a pod returns to its last node, as when the others are full
    cordoned: str = ""  # a node that takes no pods
    last_nodes: dict[int, str] = field(default_factory=dict)  # by ordinal

    @classmethod
    def drawn(cls, seed):
        random = Random(f"scheduler {seed}")
        return cls(
            random,
            zones=random.choice([0, 0, 1, 2, 3]),
            reads_nodes=random.random() < 0.6,
            has_local_disks=random.random() < 0.2,
            puts_back=random.random() < 0.2,
        )

    def zone(self, node):
        return f"zone-{int(node.rpartition('-')[2]) % self.zones}" if self.zones else ""

    def place(self, model, claim):
        """Return the node for a claim's pod, or "" if none fits."""
        fit = [name for name, state in model.nodes.items() if state is NodeState.READY]
        fit = [name for name in fit if name != self.cordoned]
        if self.has_local_disks and claim.node:
            fit = [name for name in fit if name == claim.node]
        if not fit:
            return ""
        node = self.last_nodes.get(claim.ordinal)
        if not (self.puts_back and node in fit):
            node = self._best(model, fit)
        self.last_nodes[claim.ordinal] = claim.node = node
        return node

    def _best(self, model, fit):
        pod = model.templates[model.revision]["spec"]
        keys = [each["topologyKey"] for each in pod.get("topologySpreadConstraints", ())]
        if ZONE in keys and not self.zones:
            keys = []
        terms = pod.get("affinity", {}).get("podAntiAffinity", {}).get(PREFERRED, ())
        keys += [term["podAffinityTerm"]["topologyKey"] for term in terms]
        if not keys:
            return fit[0]
        taken = [each.node for each in model.pods.values() if each.node]
        domains = [{HOSTNAME: str, ZONE: self.zone}[key] for key in keys]

        def neighbours(node):
            return sum(domain(node) == domain(other) for domain in domains for other in taken)

        return min(self.random.sample(fit, len(fit)), key=neighbours)

    def shown(self, seen):
        """Return the observation with these nodes and volumes, and a leader that knows nodes."""
        nodes = {name: replace(each, zone=self.zone(name)) for name, each in seen.nodes.items()}
        if self.cordoned in nodes:
            nodes[self.cordoned] = replace(nodes[self.cordoned], taints=(CORDON,))
        is_local = self.has_local_disks and self.reads_nodes and seen.live
        claims = tuple(
            replace(claim, node=claim.node if self.has_local_disks else "", is_local=is_local)
            for claim in seen.claims
        )
        view = seen.view and replace(
            seen.view, members=tuple(replace(m, node=m.node or "") for m in seen.view.members)
        )
        return replace(seen, nodes=nodes if self.reads_nodes else None, claims=claims, view=view)
