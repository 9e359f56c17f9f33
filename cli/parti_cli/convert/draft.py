"""The PartiCluster while it is being built, with what the user must be told about it. Pure."""

from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from parti_cli.convert.kube_yaml import FieldPath
from parti_cli.convert.manifests import Object
from parti_common.kube.clusters import CLUSTER_LABEL, GATEWAY_LINK_PORT, GATEWAY_PORT, SIDECAR_PORTS

__all__ = ["POD", "Draft", "Switch"]

POD: Final = ("spec", "template", "spec")


class Switch(NamedTuple):
    """The strategic merge patches that lead a Service to the new pods, and back to the old ones.

    Applying the former manifest does not lead back, because it keeps the selector's new label.
    """

    service: str
    patch: Object
    undo: Object


@dataclass(slots=True)
class Draft:
    """A PartiCluster. Each warning and each refusal names its cause and its remedy."""

    cluster: Object
    comments: dict[FieldPath, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)  # what differs from the Deployment
    refusals: list[str] = field(default_factory=list)  # why the cluster would not work
    switches: list[Switch] = field(default_factory=list)
    budgets: list[str] = field(default_factory=list)  # the PodDisruptionBudgets to delete

    @property
    def name(self) -> str:
        return str(self.cluster["metadata"]["name"])

    @property
    def spec(self) -> Any:
        return self.cluster["spec"]

    @property
    def pod(self) -> Any:
        return self.spec["template"]["spec"]

    @property
    def containers(self) -> list[Any]:
        """All containers of the template, including the init containers."""
        return [*self.pod["containers"], *self.pod.get("initContainers", ())]

    @property
    def selector(self) -> str:
        """The label that selects the new pods, as it is written in a manifest."""
        return f"{CLUSTER_LABEL}: {self.name}"

    @property
    def reserved_ports(self) -> tuple[int, ...]:
        """The ports on which the sidecar listens, in ascending order."""
        of_gateway = (GATEWAY_LINK_PORT, GATEWAY_PORT) if "gateway" in self.spec else ()
        return *SIDECAR_PORTS, *of_gateway

    def write(self, path: tuple[str, ...], value: Any, comment: str) -> None:
        """Set a field that the Deployment does not have, and say why."""
        parent = self.cluster
        for key in path[:-1]:
            parent = parent.setdefault(key, {})
        parent[path[-1]] = value
        self.comments[path] = comment
