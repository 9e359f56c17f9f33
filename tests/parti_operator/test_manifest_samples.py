"""Every sample in manifests/samples is a valid spec and produces valid Kubernetes objects."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from parti_operator.children import children
from parti_operator.spec import parse
from tests.parti_operator import kubernetes_schemas
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults

FOLDER = Path(__file__).parents[2] / "manifests" / "samples"


def shown() -> list[Any]:
    return [
        pytest.param(resource, id=f"{file.stem}-{resource['metadata']['name']}")
        for file in sorted(FOLDER.glob("*.yaml"))
        for resource in yaml.safe_load_all(file.read_text(encoding="utf-8"))
        if resource["kind"] == "PartiCluster"
    ]


def test_there_are_samples() -> None:
    assert shown()


@pytest.mark.parametrize("resource", shown())
def test_a_sample_becomes_valid_objects(resource: dict[str, Any]) -> None:
    resource["metadata"] |= {"uid": "a-uid", "generation": 1}
    resource["metadata"].setdefault("namespace", "default")
    cluster = parse(with_defaults(resource), SIDECAR_IMAGE)
    for wanted in children(cluster, replicas=cluster.replicas):
        kubernetes_schemas.validate(wanted)
