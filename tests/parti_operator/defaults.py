"""Build PartiClusters as the API server returns them, with the CRD's defaults filled in.

Defaults are defined only in the CRD, so tests read them from there. As in structural defaulting, a
missing or null field gets its default, and defaulting then recurses into that value.
"""

import os
from collections.abc import Mapping
from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from parti_operator.spec import ClusterSpec, parse

NEW_IMAGE = "example/parti-sidecar:2"
PINNED_IMAGE = "example/parti-sidecar:pinned"

# A released operator needs the defaults of its own CRD.
_CRD = Path(os.environ.get("PARTI_TEST_CRD") or Path(__file__).parents[2] / "manifests/crd.yaml")
SIDECAR_IMAGE = "example/parti-sidecar:1"
TEMPLATE = {"spec": {"containers": [{"name": "app", "image": "example/orders:1"}]}}


@cache
def crd_schema() -> Mapping[str, Any]:
    """Return the OpenAPI schema of the CRD's served version."""
    crd = yaml.load(_CRD.read_text(encoding="utf-8"), Loader=yaml.CSafeLoader)
    schema: Mapping[str, Any] = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    return schema


def with_defaults(resource: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of `resource` with the CRD's defaults filled in."""
    filled: dict[str, Any] = deepcopy(dict(resource))
    _fill(filled, crd_schema())
    return filled


def particluster(
    *, name: str = "orders", namespace: str = "shop", uid: str = "", **spec: Any
) -> dict[str, Any]:
    """Return a PartiCluster with these spec fields, and defaults for all others."""
    return with_defaults(
        {
            "apiVersion": "parti.dev/v1alpha1",
            "kind": "PartiCluster",
            "metadata": {
                "name": name,
                "namespace": namespace,
                "uid": uid or "5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f",
                "generation": 1,
            },
            "spec": {"template": TEMPLATE, **spec},
        }
    )


def cluster_spec(**fields: Any) -> ClusterSpec:
    """Return the parsed `ClusterSpec` of `particluster(**fields)`."""
    return parse(particluster(**fields), SIDECAR_IMAGE)


def _fill(value: Any, schema: Mapping[str, Any]) -> None:
    if isinstance(value, dict):
        for name, field in schema.get("properties", {}).items():
            if value.get(name) is None and "default" in field:
                value[name] = deepcopy(field["default"])
            if name in value:
                _fill(value[name], field)
    elif isinstance(value, list) and "items" in schema:
        for item in value:
            _fill(item, schema["items"])
