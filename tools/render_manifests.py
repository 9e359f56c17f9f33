"""Write the chart's dashboards and table of values, and `manifests/*.yaml` from the chart.

The chart is the only source. Helm renders the manifests from it for users who install without Helm,
leaving out test pods and the labels and annotations that only Helm reads. `crd.yaml` holds the CRD,
and `roles.yaml` the roles for using it. `install.yaml` holds everything: it runs in the namespace
`parti-system` and manages PartiClusters in all namespaces. `kustomize_files` builds the rest.

`python -m tools.render_manifests` rewrites the files; `--check` compares and exits 1 on a
difference.
"""

import json
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import helm_python
import yaml

from tools import chart_values, dashboards, kustomize_files

ROOT = Path(__file__).resolve().parent.parent
CHART = ROOT / "charts" / "parti"
RELEASE = "parti"
NAMESPACE = "parti-system"
HEADER = "# Rendered from charts/parti by tools.render_manifests; do not edit.\n"
_OF_HELM = frozenset({"helm.sh/chart", "helm.sh/resource-policy", "app.kubernetes.io/managed-by"})
_HOOK = "helm.sh/hook"

Object = dict[str, Any]


def objects(
    values: Mapping[str, Any], *, release: str = RELEASE, namespace: str = NAMESPACE
) -> list[Object]:
    """Return the objects that `helm install` would create, sorted by kind and name."""
    with helm_python.Chart.load(CHART) as chart:
        rendered = chart.render(dict(values), name=release, namespace=namespace)
    found = [
        document
        for path, text in rendered.items()
        if path.endswith(".yaml")
        for document in yaml.load_all(text, Loader=yaml.CSafeLoader)  # ten times as fast
        if document
    ]
    return sorted(found, key=lambda one: (one["kind"], one["metadata"]["name"]))


def without_helm(document: Object) -> Object:
    """Return the object without the labels and annotations that only Helm reads."""
    metadata = dict(document["metadata"])
    for field in ("labels", "annotations"):
        kept = {key: value for key, value in metadata.get(field, {}).items() if key not in _OF_HELM}
        metadata = {key: value for key, value in metadata.items() if key != field}
        if kept:
            metadata[field] = kept
    return document | {"metadata": metadata}


def is_hook(document: Object) -> bool:
    """Return whether the object is a Helm hook, such as the pod of `helm test`."""
    return _HOOK in document["metadata"].get("annotations", {})


def crd() -> list[Object]:
    """Return the CRD of PartiCluster."""
    kind = "CustomResourceDefinition"
    return [without_helm(one) for one in objects({}) if one["kind"] == kind]


def roles() -> list[Object]:
    """Return the ClusterRoles that extend Kubernetes' roles view, edit and admin."""
    aggregated = "rbac.authorization.k8s.io/aggregate-to-"
    return [
        without_helm(one)
        for one in objects({})
        if any(label.startswith(aggregated) for label in one["metadata"]["labels"])
    ]


def node_roles() -> list[Object]:
    """Return the permissions of `watch.nodes`."""
    rendered = objects({"crds": {"install": False}, "watch": {"nodes": True}})
    return kustomize_files.added_roles([without_helm(one) for one in rendered], "nodes")


def adoption_roles() -> list[Object]:
    """Return the permissions that `rbac.deleteToAdopt` adds to those of `install.yaml`."""
    values = {"crds": {"install": False}, "watch": {"all": True}, "rbac": {"deleteToAdopt": True}}
    rendered = [without_helm(one) for one in objects(values)]
    role, binding = kustomize_files.added_roles(rendered, "adoption")
    return [role | {"rules": [r for r in role["rules"] if r["verbs"] == ["delete"]]}, binding]


def install() -> list[Object]:
    """Return all objects of an installation, beginning with the namespace and the CRD."""
    namespace = {
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {
            "name": NAMESPACE,
            "labels": {"pod-security.kubernetes.io/enforce": "restricted"},
        },
    }
    values = {"crds": {"install": False}, "watch": {"all": True}}
    rest = [without_helm(one) for one in objects(values) if not is_hook(one)]
    return [namespace, *crd(), *rest]


class _Dumper(yaml.SafeDumper):
    """Writes YAML without aliases, which some readers of manifests do not support."""

    def ignore_aliases(self, data: object) -> bool:  # noqa: ARG002 - the name is PyYAML's
        return True


def dumped(documents: Iterable[Object]) -> str:
    """Serialize objects as a manifest."""
    parts = (
        yaml.dump(one, Dumper=_Dumper, sort_keys=False, width=100, allow_unicode=True)
        for one in documents
    )
    return HEADER + "---\n".join(parts)


def as_json(dashboard: Object) -> str:
    """Serialize a dashboard."""
    return json.dumps(dashboard, indent=1) + "\n"


def readme() -> str:
    """Return the chart's README with a current table of values."""
    values = (CHART / "values.yaml").read_text(encoding="utf-8")
    page = (CHART / "README.md").read_text(encoding="utf-8")
    return chart_values.with_table(page, chart_values.described(values))


# The dashboards must be written first, because Helm renders them into the manifests.
FILES: dict[str, Callable[[], str]] = {
    "charts/parti/files/dashboards/cluster.json": lambda: as_json(dashboards.cluster()),
    "charts/parti/files/dashboards/operator.json": lambda: as_json(dashboards.operator()),
    "charts/parti/README.md": readme,
    "manifests/crd.yaml": lambda: dumped(crd()),
    "manifests/roles.yaml": lambda: dumped(roles()),
    "manifests/install.yaml": lambda: dumped(install()),
    "manifests/openshift.yaml": lambda: dumped(adoption_roles()),
    "manifests/kustomization.yaml": lambda: dumped([kustomize_files.base()]),
    "manifests/kustomize/sidecar-image.yaml": lambda: dumped(
        [kustomize_files.sidecar_image_patch(install())]
    ),
    "manifests/namespaced/kustomization.yaml": lambda: dumped(
        [kustomize_files.namespaced(install())]
    ),
    "manifests/watch-nodes/kustomization.yaml": lambda: dumped(
        [kustomize_files.watch_nodes(install())]
    ),
    "manifests/watch-nodes/roles.yaml": lambda: dumped(node_roles()),
    "manifests/kustomize/kustomization.yaml": lambda: dumped([kustomize_files.component()]),
    "manifests/kustomize/transformers.yaml": lambda: dumped([kustomize_files.transformers()]),
    "manifests/kustomize/schema.json": lambda: kustomize_files.schema(*crd()),
}


def stale(root: Path) -> list[str]:
    """Return the generated files that are out of date."""
    return [name for name, make in FILES.items() if _text(root / name) != make()]


def _text(path: Path) -> str | None:
    return path.read_text(encoding="utf-8") if path.is_file() else None


def main() -> None:
    names = stale(ROOT)
    if "--check" not in sys.argv[1:]:
        for name in names:
            (ROOT / name).parent.mkdir(exist_ok=True)
            (ROOT / name).write_text(FILES[name](), encoding="utf-8")
    elif names:
        print(f"out of date: {', '.join(names)}; run: python -m tools.render_manifests")
        raise SystemExit(1)


if __name__ == "__main__":
    main()
