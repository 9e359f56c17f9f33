"""Build the files that teach kustomize the PartiCluster kind, for `tools.render_manifests`.

`manifests/kustomize` is a component with the transformer configuration and the OpenAPI schema, for
overlays that hold PartiClusters. `manifests/kustomization.yaml` adds the operator to it. The
components `manifests/namespaced` and `manifests/watch-nodes` narrow that operator's permissions, as
the chart's values `watch.namespaces` and `watch.nodes` do.
"""

import json
from importlib.resources import files
from typing import Any

Object = dict[str, Any]

_KIND = "PartiCluster"
_POD = "spec/template/spec"
_WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "Rollout")
_PODS_OF_KINDS = {
    "Pod": "",
    **dict.fromkeys(_WORKLOADS, "spec/template/"),
    "CronJob": "spec/jobTemplate/spec/template/",
}
_SELECTORS = {
    "Service": "spec/selector",
    "NetworkPolicy": "spec/podSelector/matchLabels",
    "PodMonitor": "spec/selector/matchLabels",
}
_TERMS = (
    "requiredDuringSchedulingIgnoredDuringExecution",
    "preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm",
)
_SPREAD = ("topologySpreadConstraints", *(f"affinity/podAntiAffinity/{term}" for term in _TERMS))
_PLACEMENT = [f"{_POD}/{rule}/labelSelector/matchLabels" for rule in _SPREAD]
_SIDECAR_VARIABLE = "PARTI_OPERATOR_SIDECAR_IMAGE"
_SIDECAR_ANNOTATION = "parti.dev/sidecar-image"
_BUILTIN = "kubernetes-json-schema/v1.34.0-local/_definitions.json"
_POD_TEMPLATE = "io.k8s.api.core.v1.PodTemplateSpec"
_METADATA = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_GVK = "x-kubernetes-group-version-kind"
_STRATEGY = "x-kubernetes-patch-strategy"
_MERGE_KEY = "x-kubernetes-patch-merge-key"
_MAP_KEYS = "x-kubernetes-list-map-keys"


def base() -> Object:
    """Return the kustomization that installs the operator."""
    return {
        "apiVersion": "kustomize.config.k8s.io/v1beta1",
        "kind": "Kustomization",
        "resources": ["install.yaml"],
        "components": ["kustomize"],
        "patches": [{"path": "kustomize/sidecar-image.yaml"}],
    }


def sidecar_image_patch(install: list[Object]) -> Object:
    """Return a patch that moves the default sidecar image from a variable into an annotation.

    `images:` can select the annotation alone. Selecting variables would also rewrite every other
    one whose value equals an image's name, such as a host named `redis`.
    """
    [deployment] = (each for each in install if each["kind"] == "Deployment")
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    [image] = (row["value"] for row in container["env"] if row["name"] == _SIDECAR_VARIABLE)
    source = {"fieldRef": {"fieldPath": f"metadata.annotations['{_SIDECAR_ANNOTATION}']"}}
    variable = {"name": _SIDECAR_VARIABLE, "value": None, "valueFrom": source}
    metadata = {"annotations": {_SIDECAR_ANNOTATION: image}}
    return _operator_patch(install, variable, metadata=metadata)


def namespaced(install: list[Object]) -> Object:
    """Return the component with which the operator has no permission for the whole cluster.

    The ClusterRoleBinding stays without subjects, because `kubectl apply` would not delete it from
    an earlier installation. Users bind its ClusterRole in each of their namespaces.
    """
    [binding] = (each for each in install if each["kind"] == "ClusterRoleBinding")
    target = {"kind": binding["kind"], "name": binding["metadata"]["name"]}
    emptied = [{"op": "replace", "path": "/subjects", "value": []}]
    unset = _variable_patch(install, {"name": "PARTI_OPERATOR_ALL_NAMESPACES", "$patch": "delete"})
    return _component(patches=[{"target": target, "patch": json.dumps(emptied)}, unset])


def watch_nodes(install: list[Object]) -> Object:
    """Return the component that lets a namespaced operator read nodes and volumes."""
    variable = {"name": "PARTI_OPERATOR_READ_NODES", "value": "true"}
    return _component(resources=["roles.yaml"], patches=[_variable_patch(install, variable)])


def added_roles(rendered: list[Object], suffix: str) -> list[Object]:
    """Return the operator's ClusterRole and its binding, named unlike those of the base."""
    [binding] = (each for each in rendered if each["kind"] == "ClusterRoleBinding")
    given = binding["roleRef"]["name"]
    [role] = (r for r in rendered if (r["kind"], r["metadata"]["name"]) == ("ClusterRole", given))
    name = {"name": f"{given}-{suffix}"}
    return [
        role | {"metadata": role["metadata"] | name},
        binding | {"metadata": binding["metadata"] | name, "roleRef": binding["roleRef"] | name},
    ]


def _variable_patch(install: list[Object], variable: Object) -> Object:
    return {"patch": json.dumps(_operator_patch(install, variable))}


def _operator_patch(install: list[Object], variable: Object, **template: Object) -> Object:
    """Return a patch of the operator's Deployment, with one variable of its container."""
    [deployment] = (each for each in install if each["kind"] == "Deployment")
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    pod = {"containers": [{"name": container["name"], "env": [variable]}]}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {key: deployment["metadata"][key] for key in ("name", "namespace")},
        "spec": {"template": {**template, "spec": pod}},
    }


def _component(**fields: object) -> Object:
    return {"apiVersion": "kustomize.config.k8s.io/v1alpha1", "kind": "Component", **fields}


def component() -> Object:
    """Return the component that loads the transformer configuration and the schema."""
    return _component(configurations=["transformers.yaml"], openapi={"path": "schema.json"})


def transformers() -> Object:
    """Return the fields of a PartiCluster that hold images, replicas, metadata or names."""
    annotation = "spec/template/metadata/annotations/" + _SIDECAR_ANNOTATION.replace("/", r"\/")
    references = {
        "Secret": [
            *_references("secret"),
            f"{_POD}/volumes/secret/secretName",
            f"{_POD}/volumes/csi/nodePublishSecretRef/name",
            f"{_POD}/imagePullSecrets/name",
            "spec/tls/secretName",
            "spec/backup/secretName",
            "spec/restore/secretName",
            "spec/entities/store/secretKeyRef/name",
        ],
        "ConfigMap": [*_references("configMap"), f"{_POD}/volumes/configMap/name"],
        "PersistentVolumeClaim": [
            f"{_POD}/volumes/persistentVolumeClaim/claimName",
            "spec/backup/claimName",
            "spec/restore/claimName",
        ],
        "ServiceAccount": [f"{_POD}/serviceAccountName"],
        "PriorityClass": [f"{_POD}/priorityClassName"],
        "StorageClass": [
            "spec/storage/className",
            "spec/volumeClaimTemplates/spec/storageClassName",
        ],
    }
    scale_target = {"kind": "HorizontalPodAutoscaler", "path": "spec/scaleTargetRef/name"}
    send_to = r"metadata/annotations/parti.dev\/send-to"
    senders = [{"kind": kind, "path": pod + send_to} for kind, pod in _PODS_OF_KINDS.items()]
    selectors = [
        {"kind": kind, "path": path + r"/parti.dev\/cluster"}
        for kind, path in (*_SELECTORS.items(), *((_KIND, each) for each in _PLACEMENT))
    ]
    return {
        "commonLabels": [_pod_metadata("labels")],
        "templateLabels": [_pod_metadata("labels")],
        "commonAnnotations": [_pod_metadata("annotations")],
        "images": [_field("spec/sidecar/image"), {"kind": "Deployment", "path": annotation}],
        "replicas": [_field("spec/replicas") | {"create": True}],
        "nameReference": [
            *(
                {"kind": k, "fieldSpecs": list(map(_field, paths))}
                for k, paths in references.items()
            ),
            {"kind": _KIND, "fieldSpecs": [scale_target, *senders, *selectors]},
        ],
    }


def _references(source: str) -> list[str]:
    """Return the paths that a `secret` and a `configMap` have in common."""
    containers = (f"{_POD}/containers", f"{_POD}/initContainers")
    return [
        *(f"{each}/env/valueFrom/{source}KeyRef/name" for each in (*containers, "spec/sidecar")),
        *(f"{each}/envFrom/{source}Ref/name" for each in containers),
        f"{_POD}/volumes/projected/sources/{source}/name",
    ]


def _pod_metadata(name: str) -> Object:
    return _field(f"spec/template/metadata/{name}") | {"create": True}


def _field(path: str) -> Object:
    return {"kind": _KIND, "path": path}


def schema(crd: Object) -> str:
    """Return an OpenAPI document with the merge keys of lists, one definition on each line.

    A custom schema replaces kustomize's own, so it must cover the built-in kinds too. Otherwise a
    patch of a Deployment in the same build would replace its lists.
    """
    builtin = json.loads((files("kubernetes_validate") / _BUILTIN).read_bytes())["$defs"]
    [version] = crd["spec"]["versions"]
    spec = version["schema"]["openAPIV3Schema"]["properties"]["spec"]
    fields = spec["properties"] | {"template": {"$ref": _POD_TEMPLATE}}
    own = {
        _GVK: [{"group": crd["spec"]["group"], "version": version["name"], "kind": _KIND}],
        "properties": {"metadata": {"$ref": _METADATA}, "spec": {"properties": fields}},
    }
    definitions = _Definitions({f"dev.parti.{version['name']}.{_KIND}": own, **builtin})
    for name, each in definitions.full.items():
        if _GVK in each:
            definitions.reference(name)
    kept = sorted((name, each) for name, each in definitions.pruned.items() if each)
    lines = (f"{json.dumps(name)}: {json.dumps(each)}" for name, each in kept)
    return '{"definitions": {\n' + ",\n".join(lines) + "\n}}\n"


class _Definitions:
    """Reduces schemas to the fields that lead to a list which patches merge."""

    def __init__(self, full: dict[str, Object]) -> None:
        self.full = full
        self.pruned: dict[str, Object] = {}

    def reference(self, name: str) -> Object:
        """Return a reference to the pruned definition, or {} if nothing is left of it."""
        if name not in self.pruned:
            self.pruned[name] = {}  # ends the recursion of a definition that contains itself
            self.pruned[name] = self._prune(self.full[name])
        return {"$ref": f"#/definitions/{name}"} if self.pruned[name] else {}

    def _prune(self, node: Object) -> Object:
        if "$ref" in node:
            return self.reference(node["$ref"].rpartition("/")[2])
        if "items" in node:
            return self._prune_list(node)
        fields = node.get("properties", {}).items()
        kept = {k: left for k, each in fields if k != "status" and (left := self._prune(each))}
        kind = {_GVK: node[_GVK]} if _GVK in node else {}
        return {"type": "object", "properties": kept, **kind} if kept else {}

    def _prune_list(self, node: Object) -> Object:
        marks = {key: node[key] for key in (_STRATEGY, _MERGE_KEY, _MAP_KEYS) if key in node}
        if _MAP_KEYS in node and "properties" in node["items"]:  # a CRD declares only the keys
            marks |= {_STRATEGY: "merge", _MERGE_KEY: node[_MAP_KEYS][0]}
        if _STRATEGY not in marks:
            return {}
        return {"type": "array", "items": self._prune(node["items"]), **marks}
