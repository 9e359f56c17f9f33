"""Build the PartiCluster whose pods behave as those of a Deployment. Pure.

The template is copied whole, so fields that are unknown here keep their meaning. Every line that is
added to it has a comment.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from typing import Any, Final

from parti_cli.convert.dependents import name_dependents
from parti_cli.convert.draft import Draft
from parti_cli.convert.gateway import add_forgetting, add_gateway
from parti_cli.convert.labels import follow_selectors, leave_out_labels
from parti_cli.convert.manifests import Object
from parti_cli.convert.obstacles import name_obstacles
from parti_cli.convert.pod_defaults import keep_defaults
from parti_cli.convert.selectors import fields_named
from parti_cli.convert.source import Autoscaler, Source, name_of, passed_over_warnings
from parti_common.formats.gateway_routes import Route
from parti_common.kube.clusters import (
    API_VERSION,
    KIND,
    NAME_LENGTH_MAX,
    PARTITIONS_DEFAULT,
    REPLICAS_DEFAULT,
    REPLICAS_MAX,
)

__all__ = ["convert"]

_PARTITIONS_PER_POD: Final = 10
_UNAVAILABLE_DEFAULT: Final = "25%"
_SURGE_DEFAULT: Final = "25%"
_NONE: Final = (0, "0%")
_NAME: Final = re.compile(r"[a-z]([-a-z0-9]*[a-z0-9])?")
# The labels and annotations by which deployment tools recognize their own objects. If the
# PartiCluster had them, such a tool would prune it.
_OF_TOOLS: Final = re.compile(
    r"app\.kubernetes\.io/(?:instance|managed-by)|heritage|(?:.*\.)?(?:helm\.sh|argoproj\.io"
    r"|fluxcd\.io|k14s\.io|(?:applyset|config|deployment|kubectl)\.kubernetes\.io)/.*"
    r"|kubernetes\.io/change-cause"
)
# `kubectl rollout restart` sets this annotation on the StatefulSet, so a template must not.
_RESTARTED: Final = "kubectl.kubernetes.io/restartedAt"
# Defaults that the API server adds to a pod template. They can be left out, because it adds them
# again.
_POD_DEFAULTS: Final[Mapping[str, Any]] = {
    "dnsPolicy": "ClusterFirst",
    "restartPolicy": "Always",
    "schedulerName": "default-scheduler",
    "securityContext": {},
    "terminationGracePeriodSeconds": 30,
}
_CONTAINER_DEFAULTS: Final[Mapping[str, Any]] = {
    "resources": {},
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
}
_READ_FIELDS: Final = {"template", "selector", "replicas", "strategy", "minReadySeconds"}
# The default of each other field of a Deployment, and what takes the field's place.
_LOST_FIELDS: Final = {
    "paused": (False, "Set spec.paused once the cluster runs, if you still need it."),
    "progressDeadlineSeconds": (600, "Give `kubectl parti wait` or Helm a --timeout instead."),
    "revisionHistoryLimit": (10, "To go back, apply an earlier manifest or use `helm rollback`."),
    # A manifest that was made from a StatefulSet's has these.
    "volumeClaimTemplates": ([], "Copy it to spec.volumeClaimTemplates. The volumes start empty."),
    "serviceName": (None, "The operator creates the headless Service."),
    "podManagementPolicy": (None, "The operator starts all pods at once."),
    "updateStrategy": (None, "See spec.rollingUpdate."),
}


def convert(
    source: Source,
    routes: Sequence[Route] = (),
    *,
    name: str = "",
    port: int | None = None,
    container: str = "",
    forgetting: Object | None = None,
) -> Draft:
    """Return the PartiCluster, which must not be used if it has refusals. Raises ValueError."""
    draft = Draft({"apiVersion": API_VERSION, "kind": KIND})
    draft.warnings += passed_over_warnings(source)
    _copy_metadata(draft, source, name or name_of(source.deployment))
    _copy_size(draft, source)
    _copy_updates(draft, source)
    names = dict.fromkeys(("service", "disruptionBudget", "podMonitor"), f"{draft.name}-parti")
    text = "The operator's objects get other names than yours, which stay."
    draft.write(("spec", "names"), names, text)
    draft.spec["template"] = _template(source.deployment["spec"]["template"])
    keep_defaults(draft, source)
    if routes:
        add_gateway(draft, source, routes, port, container)
        add_forgetting(draft, forgetting or {})
        leave_out_labels(draft, source)
    else:
        draft.warnings.append(
            "Without --route there is no gateway, and the cluster becomes ready only if the "
            "application runs a worker of parti's SDK. For an HTTP or gRPC server, say where a "
            "request has its key, as in --route '/carts/{key}'."
        )
    follow_selectors(draft, source)
    name_dependents(draft, source)
    name_obstacles(draft, source)
    template = draft.spec.pop("template")  # the longest field goes last
    draft.spec["template"] = dict(sorted(template.items()))
    draft.warnings = list(dict.fromkeys(draft.warnings))
    return draft


def _copy_metadata(draft: Draft, source: Source, name: str) -> None:
    if not _NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
        draft.refusals.append(
            f"The name {name} does not suit a PartiCluster. With --name, give one of at most "
            f"{NAME_LENGTH_MAX} lower-case letters, digits and hyphens that begins with a letter."
        )
    given = source.deployment["metadata"]
    labels, annotations = (
        {key: value for key, value in given.get(field, {}).items() if not _OF_TOOLS.fullmatch(key)}
        for field in ("labels", "annotations")
    )
    metadata = {"name": name, "namespace": source.namespace, "labels": labels}
    draft.cluster["metadata"] = {field: value for field, value in metadata.items() if value}
    if annotations:
        draft.warnings.append(
            f"The Deployment's own annotations are left out: {', '.join(annotations)}. Copy those "
            "whose tools also read a PartiCluster."
        )
    if finalizers := source.deployment["spec"]["template"].get("metadata", {}).get("finalizers"):
        draft.warnings.append(
            f"The pods' finalizers {finalizers} are left out, because the template has only labels "
            "and annotations. Let their controller add them to the pods."
        )


def _copy_size(draft: Draft, source: Source) -> None:
    replicas = source.replicas
    draft.cluster["spec"] = {}
    if "replicas" in source.deployment["spec"]:
        draft.spec["replicas"] = replicas
    elif not source.autoscalers:
        text = (
            "The Deployment names no number and starts this many. The operator's default is "
            f"{REPLICAS_DEFAULT}. If an autoscaler sets the number, delete this line before the "
            "first apply."
        )
        draft.write(("spec", "replicas"), replicas, text)
    if not 1 <= replicas <= REPLICAS_MAX:
        draft.refusals.append(
            f"The Deployment has {replicas} replicas. Set a number from 1 to {REPLICAS_MAX}."
        )
    elif draft.spec.get("replicas", REPLICAS_DEFAULT) < 3:
        draft.warnings.append(
            f"With replicas: {replicas}, the cluster has one voter, and does not serve while that "
            "pod is down. An update starts no extra pod. Give it 3 or more replicas."
        )
    most = _most_pods(source)
    if (wanted := most * _PARTITIONS_PER_POD) > PARTITIONS_DEFAULT:
        text = f"At least {_PARTITIONS_PER_POD} for each of {most} pods, for an even load."
        draft.write(("spec", "partitions"), 1 << (wanted - 1).bit_length(), text)
    for scaler in source.autoscalers:
        draft.warnings.append(" ".join(_autoscaler_advice(draft, scaler)))


def _autoscaler_advice(draft: Draft, scaler: Autoscaler) -> Iterator[str]:
    manifest, least, most = scaler
    yield f"The {manifest['kind']} {name_of(manifest)} scales the Deployment."
    if "replicas" in draft.spec:
        yield (
            f"Each apply of this manifest would reset the pods to {draft.spec['replicas']}. To "
            "prevent that, delete `replicas` before the first one. Deleting it later can shrink "
            "the cluster, unless you hand it over as docs/run/autoscaling.md describes."
        )
    yield (
        f"Without `replicas`, the cluster starts with {REPLICAS_DEFAULT} pods, so give it enough "
        f"with `kubectl scale particluster {draft.name}` before it gets requests. When the "
        "Deployment is gone, give the autoscaler the scaleTargetRef "
        f"{{apiVersion: {API_VERSION}, kind: {KIND}, name: {draft.name}}}."
    )
    types = [at["type"] for _, at in fields_named("type", manifest["spec"].get("metrics"))]
    if "Resource" in types or "targetCPUUtilizationPercentage" in manifest["spec"]:
        yield "Use metrics of the type ContainerResource, or its target also counts the sidecar."
    if least.pods < 3:
        yield (
            f"Raise its {least.field} from {least.pods} to 3 or more, or it may shrink the "
            "cluster to one voter."
        )
    if most.pods > REPLICAS_MAX:
        yield f"Lower its {most.field} from {most.pods} to {REPLICAS_MAX}, a cluster's limit."
    if "idleReplicaCount" in manifest["spec"]:
        yield "Remove its idleReplicaCount, because a cluster cannot be scaled to zero."


def _most_pods(source: Source) -> int:
    limits = (each.most.pods for each in source.autoscalers)
    return min(max([source.replicas, *limits]), REPLICAS_MAX)


def _copy_updates(draft: Draft, source: Source) -> None:
    spec = source.deployment["spec"]
    if spec.get("minReadySeconds"):
        draft.spec["minReadySeconds"] = spec["minReadySeconds"]
    strategy = spec.get("strategy", {})
    if strategy.get("type") != "Recreate":
        _copy_pace(draft, source, strategy.get("rollingUpdate", {}))
    elif source.replicas > 1 or source.autoscalers:
        draft.warnings.append(
            "There is no strategy Recreate: old and new pods run side by side during an update. "
            "If they must not, delete the PartiCluster and apply it again."
        )
    for field in sorted(strategy.keys() - {"type", "rollingUpdate"}):
        draft.warnings.append(f"The field strategy.{field} is left out. See spec.rollingUpdate.")
    for field in (field for field in spec if field not in _READ_FIELDS):
        default, remedy = _LOST_FIELDS.get(field, (None, "Check its spelling and indentation."))
        if spec[field] != default:
            draft.warnings.append(f"The Deployment's field {field} is left out. {remedy}")


def _copy_pace(draft: Draft, source: Source, rolling_update: Object) -> None:
    """Let an update take as many pods as the Deployment's may, if that can be more than one.

    A chosen percentage can be after a scale-up. The default one also appears in stored Deployments.
    """
    given = rolling_update.get("maxUnavailable", _UNAVAILABLE_DEFAULT)
    if isinstance(given, int):
        pods = given = min(given, REPLICAS_MAX)
    elif re.fullmatch(r"(?:[1-9]?[0-9]|100)%", given):
        pods = _most_pods(source) * int(given[:-1]) // 100
    else:
        raise ValueError(f"maxUnavailable must be a number or a percentage, not {given!r}")
    surge = rolling_update.get("maxSurge", _SURGE_DEFAULT)
    if given in _NONE or surge not in {*_NONE, _SURGE_DEFAULT}:
        lost = f"maxUnavailable: {given}" if given in _NONE else f"maxSurge: {surge}"
        draft.warnings.append(
            f"There is no {lost}, because an update starts no extra pod. Add one "
            "to replicas if the other pods cannot carry the load of the one that is replaced."
        )
    if pods > 1 or (isinstance(given, str) and given not in {*_NONE, _UNAVAILABLE_DEFAULT}):
        text = "As in the Deployment. By default, the operator replaces one pod at a time."
        draft.write(("spec", "rollingUpdate", "maxUnavailable"), given, text)


def _template(given: Object) -> Object:
    """Return a copy of the template, without what Kubernetes has added to it."""
    pod = _without(_POD_DEFAULTS, deepcopy(given["spec"]))
    for field in pod.keys() & {"containers", "initContainers"}:
        pod[field] = [_without(_CONTAINER_DEFAULTS, each) for each in pod[field]]
    if account := pod.pop("serviceAccount", ""):  # the deprecated name of the field
        pod["serviceAccountName"] = pod.get("serviceAccountName") or account
    metadata = {
        field: kept
        for field in ("labels", "annotations")
        if (kept := dict(given.get("metadata", {}).get(field, {})))
    }
    metadata.get("annotations", {}).pop(_RESTARTED, None)
    metadata = _without({"annotations": {}}, metadata)
    return {"metadata": metadata, "spec": pod} if metadata else {"spec": pod}


def _without(defaults: Mapping[str, Any], fields: Object) -> Object:
    return {name: value for name, value in fields.items() if value != defaults.get(name)}
