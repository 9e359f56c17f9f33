"""Name the parts of a pod template that a PartiCluster cannot have, each with its remedy. Pure.

A part is refused if the cluster would not start with it. Otherwise the user gets a warning.
"""

from collections import Counter
from typing import Final

from parti_cli.convert.draft import Draft
from parti_cli.convert.source import Source
from parti_common.kube.clusters import (
    MESH_ANNOTATION,
    SEND_TO_ANNOTATION,
    SIDECAR_CONTAINER,
    VOLUME_PREFIX,
)
from parti_common.kube.quantities import amount

__all__ = ["name_obstacles"]

_SHARED_MODES: Final = {"ReadWriteMany", "ReadOnlyMany"}
# The disks that one node attaches, and those that several nodes may attach only to read them.
_DISKS: Final = ("awsElasticBlockStore", "azureDisk", "cinder", "portworxVolume", "vsphereVolume")
_DISKS_WITH_READERS: Final = ("fc", "gcePersistentDisk", "iscsi", "rbd")
_VOLUME_REMEDY: Final = (
    "Replace it by an entry in spec.volumeClaimTemplates, which gives each pod a new and empty "
    "volume, or by a claim with the access mode ReadWriteMany."
)
_MESHES: Final = {
    "istio": {
        ("sidecar.istio.io/inject", "true"),
        ("istio-injection", "enabled"),
    },
    "linkerd": {("linkerd.io/inject", "enabled")},
}


def name_obstacles(draft: Draft, source: Source) -> None:
    """Add the refusals and warnings about the template, and remove the fields it cannot have."""
    _check_reserved(draft)
    _check_volumes(draft, source)
    _check_quantities(draft)
    _check_repeats(draft)
    _check_network(draft)
    _check_mesh(draft, source)
    for field in ("hostname", "subdomain"):
        if value := draft.pod.pop(field, ""):
            draft.warnings.append(
                f"The {field} {value} is left out, because each pod has its own name, such as "
                f"{draft.name}-0.{draft.name}-peers. Let clients use the name of a Service."
            )
    amounts = [each.get("resources", {}) for each in draft.containers]
    if any(draft.pod.get("resources", {}).values()):  # these also decide the QoS class
        draft.warnings.append(
            "The sidecar will share the pod's own resources with the application. Raise them by "
            "the amounts in spec.sidecar.resources, or move them to your container."
        )
    elif all(_is_guaranteed(each.get("requests", {}), each.get("limits", {})) for each in amounts):
        draft.warnings.append(
            "The pods lose the QoS class Guaranteed. To keep it, give spec.sidecar.resources equal "
            "requests and limits for cpu and memory."
        )


def _is_guaranteed(requests: dict[str, object], limits: dict[str, object]) -> bool:
    names = ("cpu", "memory")
    return all(
        name in limits and requests.get(name, limits[name]) == limits[name] for name in names
    )


def _check_reserved(draft: Draft) -> None:
    gateway = draft.spec.get("gateway")
    reserved = draft.reserved_ports
    declared = (port for each in draft.containers for port in each.get("ports", ()))
    used = {port["containerPort"] for port in declared if port.get("protocol", "TCP") == "TCP"}
    for number in sorted((used | {gateway["port"]} if gateway else used).intersection(reserved)):
        draft.refusals.append(
            f"Port {number} is one of the sidecar's ports {reserved[0]} to {reserved[-1]}. Let the "
            "application listen on another."
        )
    if any(each["name"] == SIDECAR_CONTAINER for each in draft.containers):
        draft.refusals.append(
            f"The operator adds a container named {SIDECAR_CONTAINER}. Rename yours."
        )
    for name in (each["name"] for each in draft.pod.get("volumes", ())):
        if name.startswith(VOLUME_PREFIX):
            draft.refusals.append(
                f"The volume {name} has the operator's prefix {VOLUME_PREFIX}. Rename it."
            )
    if (
        cluster := draft.spec["template"]
        .get("metadata", {})
        .get("annotations", {})
        .get(SEND_TO_ANNOTATION)
    ):
        draft.refusals.append(
            f"The pods have a sender for {cluster}, and a pod can have only one sidecar. Remove "
            "the annotation parti.dev/send-to."
        )


def _check_volumes(draft: Draft, source: Source) -> None:
    for volume in draft.pod.get("volumes", ()):
        subject = f"the volume {volume['name']}"
        is_single = any(kind in volume for kind in _DISKS) or any(
            isinstance(disk := volume.get(kind), dict) and not disk.get("readOnly")
            for kind in _DISKS_WITH_READERS
        )
        if name := volume.get("persistentVolumeClaim", {}).get("claimName"):
            subject += f" (the claim {name})"
            if (claim := source.find("PersistentVolumeClaim", name)) is None:
                draft.warnings.append(
                    f"The input does not show whether several nodes may mount {subject}. If only "
                    f"one may, the pods on other nodes do not start. {_VOLUME_REMEDY}"
                )
                continue
            is_single = _SHARED_MODES.isdisjoint(claim.get("spec", {}).get("accessModes", ()))
        if is_single and source.replicas > 1:
            draft.refusals.append(
                f"Only one node may mount {subject}, but the pods are spread over nodes. Remove it "
                f"from the Deployment's manifest, and convert that. {_VOLUME_REMEDY}"
            )
        elif is_single:
            if "replicas" not in draft.spec:
                draft.write(("spec", "replicas"), 1, f"Only one node may mount {subject}.")
            draft.warnings.append(
                f"Only one node may mount {subject}. So stop the Deployment before you start the "
                f"cluster, which cannot grow with this volume. {_VOLUME_REMEDY}"
            )


def _check_quantities(draft: Draft) -> None:
    for container in draft.containers:
        for field in ("requests", "limits"):
            for name, value in container.get("resources", {}).get(field, {}).items():
                if amount(str(value).strip()) is None:
                    draft.refusals.append(
                        f"The container {container['name']} has `{name}: {value}` in its {field}, "
                        "which Kubernetes rejects. Write a quantity such as 500m, 1G or 1Gi."
                    )


def _check_repeats(draft: Draft) -> None:
    """Refuse what `kubectl apply` accepts, but the operator's server-side apply does not."""
    keep_one, pod = "Keep one entry.", draft.pod
    entries = [
        ("The pod", f"the hostAliases of {each['ip']}", "Put all its hostnames into one entry.")
        for each in pod.get("hostAliases", ())
    ]
    entries += [
        ("The pod", f"the imagePullSecret {each.get('name', '')}", keep_one)
        for each in pod.get("imagePullSecrets", ())
    ]
    for container in draft.containers:
        subject = f"The container {container['name']}"
        entries += [
            (subject, f"the variable {each['name']}", "Keep the last entry, which is in effect.")
            for each in container.get("env", ())
        ]
        entries += [
            (subject, f"port {each['containerPort']}/{each.get('protocol') or 'TCP'}", keep_one)
            for each in container.get("ports", ())
        ]
    for (subject, entry, remedy), count in Counter(entries).items():
        if count > 1:
            draft.refusals.append(
                f"{subject} repeats {entry}, which the operator's server-side apply rejects. "
                f"{remedy}"
            )


def _check_network(draft: Draft) -> None:
    policy = draft.pod.get("dnsPolicy")
    if policy == "Default":
        draft.refusals.append(
            "With the dnsPolicy Default, the sidecars cannot look up each other. Use ClusterFirst, "
            "which also resolves the names that the node knows."
        )
    elif policy == "None":
        draft.warnings.append(
            "The sidecars find each other through the cluster's DNS. With the dnsPolicy None, name "
            "its server and its search domains in dnsConfig."
        )
    ports = (port for each in draft.containers for port in each.get("ports", ()))
    if draft.pod.get("hostNetwork") or any(port.get("hostPort") for port in ports):
        draft.warnings.append(
            "The pods use ports of their node, so each needs a node without another old or new "
            "pod, and clients of those ports pass no gateway. Use a Service instead of hostNetwork "
            "or hostPort if you can."
        )


def _check_mesh(draft: Draft, source: Source) -> None:
    """Ask the user to add the annotation that the service mesh needs.

    The conversion does not add it by itself, because it takes ports out of the mesh.
    """
    template = source.deployment["spec"]["template"].get("metadata", {})
    namespace = (source.find("Namespace", source.namespace) or {}).get("metadata", {})
    marks = {
        key: value
        for metadata in (namespace, template)
        for field in ("labels", "annotations")
        for key, value in metadata.get(field, {}).items()
    }
    if "istio.io/rev" in marks:  # injects too, whichever revision it names
        marks.setdefault("istio-injection", "enabled")
    for mesh, signs in _MESHES.items():
        if not signs.isdisjoint(marks.items()) and MESH_ANNOTATION not in marks:
            draft.warnings.append(
                f"The pods seem to run in a service mesh. Give the template the annotation "
                f"`parti.dev/mesh: {mesh}` before the first start, so that the sidecars bypass it."
            )
