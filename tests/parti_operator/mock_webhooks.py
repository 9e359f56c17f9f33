"""Mutating admission webhooks that add, remove, reorder or rewrite parts of each kind of child.

Each is idempotent, as Kubernetes demands. `EDITS` has edits by hand that must still be reverted.
"""

from collections.abc import Callable
from typing import Any

from parti_operator import names

Object = dict[str, Any]
Mutation = Callable[[Object], None]

TEAM = {"team": "shop"}
_MIRROR = "mirror.example/"


def template(image: str = "app:1") -> Object:
    """Return a pod template with several items in each list that a webhook reorders."""
    variables = [{"name": "MODE", "value": "live"}, {"name": "DEBUG", "value": "1"}]
    ports = [{"name": "web", "containerPort": 8080}, {"name": "debug", "containerPort": 6060}]
    return {
        "spec": {
            "nodeSelector": {"pool": "general"},
            "initContainers": [{"name": "migrate", "image": image}],
            "containers": [{"name": "app", "image": image, "env": variables, "ports": ports}],
        }
    }


SPEC = {
    "template": template(),
    "networkPolicy": {"enabled": True, "from": []},  # an idle cluster then lists no other policies
    "backup": {"schedule": "@daily", "claimName": "backups"},
    "storage": {"labels": {"tier": "gold", "backup": "daily"}},
}


def pod_of(workload: Object) -> Object:
    """Return the pod spec of a StatefulSet or CronJob."""
    spec = workload["spec"]
    return spec.get("jobTemplate", {"spec": spec})["spec"]["template"]["spec"]


def _containers(workload: Object) -> list[Object]:
    pod = pod_of(workload)
    return [*pod.get("initContainers", ()), *pod["containers"]]


def _include(items: list[Any], item: Object) -> None:
    """Prepend the item, unless another has the same value for its first key."""
    key = next(iter(item))
    if not any(each.get(key) == item[key] for each in items):
        items.insert(0, item)


def _add_to_pod(workload: Object) -> None:
    pod = pod_of(workload)
    _include(pod.setdefault("initContainers", []), {"name": "agent", "image": "agent:1"})
    _include(pod.setdefault("tolerations", []), {"key": "spot", "operator": "Exists"})
    pod.setdefault("nodeSelector", {})["arch"] = "amd64"
    for container in _containers(workload):
        _include(container.setdefault("env", []), {"name": "PROXY", "value": "proxy:3128"})


def _remove_from_pod(workload: Object) -> None:
    pod_of(workload).pop("nodeSelector", None)
    for container in _containers(workload):
        container["env"] = [each for each in container.get("env", ()) if each["name"] != "DEBUG"]


def _reorder_pod(workload: Object) -> None:
    pod = pod_of(workload)
    for items in (pod.get("initContainers", []), pod.get("volumes", [])):
        items.sort(key=lambda each: each["name"])
    pod["containers"][0].get("env", []).sort(key=lambda each: each["name"])


def _rewrite_pod(workload: Object) -> None:
    if "pool" in pod_of(workload).get("nodeSelector", ()):
        pod_of(workload)["nodeSelector"]["pool"] = "shared"
    for container in _containers(workload):
        container["image"] = _MIRROR + container["image"].removeprefix(_MIRROR)


def _remove_protocols(service: Object) -> None:
    for port in service["spec"]["ports"]:
        port.pop("appProtocol", None)


def _rewrite_protocols(service: Object) -> None:
    for port in service["spec"]["ports"]:
        port["appProtocol"] = "example.com/mesh"


def _rewrite_data(config_map: Object) -> None:
    data = config_map["data"]
    data.update({key: text.replace("level: info", "level: warning") for key, text in data.items()})


def _remove_setting(config_map: Object) -> None:
    config_map.get("data", {}).pop(names.CONFIG_FILE, None)


def _reorder_rules(policy: Object) -> None:
    for rule in policy["spec"]["ingress"]:
        rule["ports"].sort(key=lambda port: -port.get("port", 0))


def _remove_ranges(policy: Object) -> None:
    for rule in policy["spec"]["ingress"]:
        for port in rule["ports"]:
            port.pop("endPort", None)


def _set(**fields: object) -> Mutation:
    return lambda child: child["spec"].update(fields)


def _drop(field: str) -> Mutation:
    return lambda child: child["spec"].pop(field, None)


def _add_metadata(child: Object) -> None:
    child["metadata"].setdefault("labels", {})["cost-center"] = "7"
    child["metadata"].setdefault("annotations", {})["example.com/checked"] = "true"


def _remove_labels(child: Object) -> None:
    for key in (names.COMPONENT_LABEL, "backup"):
        child["metadata"].get("labels", {}).pop(key, None)


def _rewrite_labels(child: Object) -> None:
    labels = child["metadata"].get("labels", {})
    labels.update(dict.fromkeys(labels.keys() & {names.NAME_LABEL, "tier"}, "company"))


_PEER = {
    "from": [{"namespaceSelector": {"matchLabels": {"role": "monitoring"}}}],
    "ports": [{"port": 9090}],
}
_OF_KIND: dict[str, dict[str, Mutation]] = {
    "add": {
        "StatefulSet": _add_to_pod,
        "CronJob": _add_to_pod,
        "Service": lambda one: _include(one["spec"]["ports"], {"name": "mesh", "port": 15_090}),
        "ConfigMap": lambda one: one["data"].update({"company.crt": "certificate"}),
        "PodDisruptionBudget": lambda one: one["spec"]["selector"]["matchLabels"].update(TEAM),
        "NetworkPolicy": lambda one: _include(one["spec"]["ingress"], _PEER),
        "PodMonitor": lambda one: _include(one["spec"]["podMetricsEndpoints"], {"port": "mesh"}),
    },
    "remove": {
        "StatefulSet": _remove_from_pod,
        "CronJob": _drop("timeZone"),
        "Service": _remove_protocols,
        "ConfigMap": _remove_setting,
        "PodDisruptionBudget": _drop("unhealthyPodEvictionPolicy"),
        "NetworkPolicy": _remove_ranges,
        "PodMonitor": _drop("podTargetLabels"),
    },
    "reorder": {
        "StatefulSet": _reorder_pod,
        "CronJob": _reorder_pod,
        "Service": lambda one: one["spec"]["ports"].sort(key=lambda port: -port["port"]),
        "NetworkPolicy": _reorder_rules,
    },
    "rewrite": {
        "StatefulSet": _rewrite_pod,
        "CronJob": _rewrite_pod,
        "Service": _rewrite_protocols,
        "ConfigMap": _rewrite_data,
        "PodDisruptionBudget": _set(maxUnavailable="34%"),
        "NetworkPolicy": _set(policyTypes=["Ingress", "Egress"]),
        "PodMonitor": _set(podTargetLabels=["team"]),
    },
}


def _by_kind(*changes: str) -> Mutation:
    def mutate(child: Object) -> None:
        for change in changes:
            _OF_KIND[change].get(child["kind"], lambda _: None)(child)

    return mutate


WEBHOOKS: dict[str, Mutation] = {
    **{change: _by_kind(change) for change in _OF_KIND},
    "add-rewrite-reorder": _by_kind("add", "rewrite", "reorder"),
    "add-metadata": _add_metadata,
    "remove-labels": _remove_labels,
    "rewrite-labels": _rewrite_labels,
}


def _remove_variable(stateful_set: Object) -> None:
    [app] = pod_of(stateful_set)["containers"]
    app["env"] = [each for each in app["env"] if each["name"] != "MODE"]


_OWNER = {"apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "other"}
# For each kind: edits that no webhook above undoes, which change, remove and add something.
EDITS: dict[str, tuple[Mutation, ...]] = {
    "StatefulSet": (
        _remove_variable,
        _set(replicas=7),
        lambda one: pod_of(one).update(priorityClassName="mine"),
    ),
    "CronJob": (_set(schedule="@hourly"), _drop("concurrencyPolicy"), _set(suspend=True)),
    "Service": (
        _set(selector={"app": "mine"}),
        lambda one: one["spec"]["ports"].append({"name": "mine", "port": 1}),
        lambda one: one["metadata"]["ownerReferences"].append(_OWNER),
    ),
    "ConfigMap": (
        lambda one: one.setdefault("data", {}).update(mine="1"),
        lambda one: one["metadata"]["labels"].pop(names.INSTANCE_LABEL),
    ),
    "PodDisruptionBudget": (_set(selector={"matchLabels": {"app": "mine"}}),),
    "NetworkPolicy": (_set(podSelector={}), lambda one: one["spec"]["ingress"].pop()),
    "PodMonitor": (_set(selector={"matchLabels": {"app": "mine"}}), _set(jobLabel="mine")),
    "PersistentVolumeClaim": (
        lambda one: one["metadata"]["annotations"].pop(names.SPEC_HASH_ANNOTATION),
    ),
}
