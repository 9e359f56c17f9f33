"""Choose the Deployment to convert, and the objects of its namespace that bear on it. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from parti_cli.convert.manifests import Object, check_shape
from parti_cli.convert.shapes import SHAPES

__all__ = [
    "WORKLOADS",
    "Autoscaler",
    "Source",
    "choose_source",
    "labels_of",
    "name_of",
    "passed_over_warnings",
]

_AS_DEPLOYMENT: Final = (
    "copy its manifest, write `kind: Deployment` there, and convert that with -f"
)
_NOT_A_SERVER: Final = "keep it, because a PartiCluster runs servers; a sender lets it call one"
# The other kinds that run pods, and what their users can do.
_REMEDIES: Final = {
    "StatefulSet": f"{_AS_DEPLOYMENT} and a new --name, because the operator creates a StatefulSet",
    "DaemonSet": f"{_AS_DEPLOYMENT}; add `replicas`, because there will not be a pod on each node",
    "ReplicaSet": _AS_DEPLOYMENT,
    "ReplicationController": _AS_DEPLOYMENT,
    "DeploymentConfig": _AS_DEPLOYMENT,
    "Rollout": _AS_DEPLOYMENT,
    "Job": _NOT_A_SERVER,
    "CronJob": _NOT_A_SERVER,
}
WORKLOADS: Final = {"Deployment", *_REMEDIES}


class Limit(NamedTuple):
    """A field of an autoscaler that limits the number of pods, and its value."""

    field: str
    pods: int


class Autoscaler(NamedTuple):
    """A HorizontalPodAutoscaler or a ScaledObject of KEDA."""

    manifest: Object
    least: Limit
    most: Limit


# The limits of each kind of autoscaler, with their defaults.
_AUTOSCALER_LIMITS: Final = {
    "HorizontalPodAutoscaler": (Limit("minReplicas", 1), Limit("maxReplicas", 0)),
    "ScaledObject": (Limit("minReplicaCount", 0), Limit("maxReplicaCount", 100)),
}


@dataclass(frozen=True, slots=True)
class Source:
    """A Deployment and its neighbours. An object that is not among them may still exist."""

    deployment: Object
    namespace: str  # "" if neither the Deployment nor the user names one
    neighbours: Sequence[Object]
    unchecked: Sequence[Object]  # the namespace's other objects, whose fields may have any type
    foreign: Sequence[Object]  # the objects of other namespaces, which are unchecked too
    passed_over: Sequence[
        Object
    ] = ()  # the input's other workloads, unless the user named this one

    def of_kind(self, kind: str) -> list[Object]:
        return [each for each in self.neighbours if each["kind"] == kind]

    def find(self, kind: str, name: str) -> Object | None:
        return next((each for each in self.of_kind(kind) if name_of(each) == name), None)

    @property
    def services(self) -> list[Object]:
        """The Services that select the Deployment's pods."""
        labels = labels_of(self.deployment).items()
        return [
            each
            for each in self.of_kind("Service")
            if (selector := each["spec"].get("selector")) and selector.items() <= labels
        ]

    @property
    def autoscalers(self) -> list[Autoscaler]:
        """The autoscalers of the Deployment, except those that KEDA creates for a ScaledObject."""
        found = []
        for kind, limits in _AUTOSCALER_LIMITS.items():
            for each in self.of_kind(kind):
                spec, owners = each.get("spec", {}), each["metadata"].get("ownerReferences", ())
                target = spec.get("scaleTargetRef", {})
                if (
                    target.get("kind", "Deployment") == "Deployment"
                    and target.get("name") == name_of(self.deployment)
                    and all(owner.get("kind") != "ScaledObject" for owner in owners)
                ):
                    least, most = (Limit(field, spec.get(field, pods)) for field, pods in limits)
                    found.append(Autoscaler(each, least, most))
        return found

    @property
    def replicas(self) -> int:
        """The Deployment's number of pods or, if it names none, the fewest that it runs."""
        least = max([1, *(each.least.pods for each in self.autoscalers)])
        return int(self.deployment["spec"].get("replicas", least))

    @property
    def namespace_labels(self) -> dict[str, str]:
        found = self.find("Namespace", self.namespace)
        return {} if found is None else dict(found["metadata"].get("labels", {}))


def name_of(found: Object) -> str:
    return _metadata(found, "name")


def labels_of(deployment: Object) -> dict[str, str]:
    """Return the labels of a Deployment's pods."""
    return dict(deployment["spec"]["template"].get("metadata", {}).get("labels", {}))


def _metadata(found: Object, field: str) -> str:
    metadata = found.get("metadata")
    return str(metadata.get(field, "")) if isinstance(metadata, dict) else ""


def choose_source(objects: Sequence[Object], name: str = "", namespace: str = "") -> Source:
    """Return the only Deployment, or the one with this name. Raises ValueError.

    An object that names no namespace counts as being in any.
    """
    present = [each for each in objects if each["kind"] == "Deployment"]
    chosen = [each for each in present if name in {"", name_of(each)} and _is_in(each, namespace)]
    if not present:
        kinds = ", ".join(sorted({each["kind"] for each in objects})) or "no Kubernetes object"
        remedy = _other_workload(objects, name) or (
            "Give a Deployment's manifest, such as the output of `helm template` or `kubectl "
            "kustomize`. For any other workload, write a Deployment with its pod template."
        )
        raise ValueError(f"there is no Deployment in the input, which has {kinds}. {remedy}")
    if name and not chosen and (remedy := _other_workload(objects, name)):
        raise ValueError(f"{name} is not a Deployment. {remedy}")
    if len(chosen) != 1:
        raise ValueError(_why_not_one(present, chosen, name, namespace))
    [deployment] = chosen
    check_shape(deployment)
    namespace = _metadata(deployment, "namespace") or namespace
    others = [each for each in objects if each is not deployment and _is_in(each, namespace)]
    workloads = filter(_is_workload, objects)
    return Source(
        deployment,
        namespace,
        neighbours=[each for each in others if _is_usable(each)],
        unchecked=[each for each in others if not _is_usable(each)],
        foreign=[each for each in objects if not _is_in(each, namespace)],
        passed_over=[] if name else [each for each in workloads if each is not deployment],
    )


def passed_over_warnings(source: Source) -> list[str]:
    """Return a warning for each workload that the user may have meant instead of the Deployment."""
    remedies = {**_REMEDIES, "Deployment": "choose it with --namespace"}
    return [
        f"The Deployment {name_of(source.deployment)} was chosen, and not the {each['kind']} "
        f"{_with_namespace(each)}. If you meant that one, "
        f"{remedies.get(each['kind'], 'write a Deployment with its pod template')}."
        for each in source.passed_over
    ]


def _is_workload(found: Object) -> bool:
    """Return whether the object runs pods, also if its kind is unknown, like Knative's Service."""
    match found:
        case {"spec": {"template": {"spec": {"containers": _}}}}:
            return True
    return found["kind"] in WORKLOADS


def _with_namespace(found: Object) -> str:
    return name_of(found) + (f" (in {place})" if (place := _metadata(found, "namespace")) else "")


def _other_workload(objects: Sequence[Object], name: str) -> str:
    """Return what to do about a workload of another kind, or "" if the input has none."""
    for kind, remedy in _REMEDIES.items():
        for each in objects:
            if each["kind"] == kind and name in {"", name_of(each)}:
                return f"For the {kind} {name_of(each)}: {remedy}."
    return ""


def _is_in(found: Object, namespace: str) -> bool:
    return not namespace or _metadata(found, "namespace") in {"", namespace}


def _is_usable(neighbour: Object) -> bool:
    """Return whether the conversion reads this object. Raises ValueError if it is invalid."""
    kind = neighbour["kind"]
    if kind not in SHAPES or (kind == "Service" and neighbour.get("apiVersion", "v1") != "v1"):
        return False  # Knative has a kind Service too
    try:
        check_shape(neighbour)
    except ValueError:
        if kind == "Deployment":  # such as a patch of kustomize, which must not stop this one
            return False
        raise
    return True


def _why_not_one(present: list[Object], chosen: list[Object], name: str, namespace: str) -> str:
    listed = [_with_namespace(each) for each in chosen or present]
    if not chosen:
        wanted = (f" {name}" if name else "") + (f" in {namespace}" if namespace else "")
        only = ", ".join(listed)
        return f"there is no Deployment{wanted} in the input, only {only}: name one of those"
    if len(set(listed)) == 1:
        return f"the input has the Deployment {listed[0]} {len(listed)} times: keep one"
    remedy = "choose one with --namespace" if name else "give the name of one"
    return f"the input has the Deployments {', '.join(listed)}: {remedy}"
