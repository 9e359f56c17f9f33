"""All children are valid Kubernetes objects, owned, labelled, and equal to the golden files."""

from typing import Any

import pytest
import yaml

from parti_operator import names
from parti_operator.children import children, differs
from parti_operator.spec import ClusterSpec
from tests.parti_operator import kubernetes_schemas, samples
from tests.parti_operator.children import golden
from tests.parti_operator.defaults import cluster_spec

FOREIGN_KINDS = {"PodMonitor"}  # third-party kinds, which have no schema in Kubernetes


def all_children(cluster: ClusterSpec, replicas: int = 3) -> dict[str, dict[str, Any]]:
    made = children(cluster, replicas=replicas, optional_kinds=FOREIGN_KINDS)
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in made}


@pytest.mark.parametrize("sample", golden.SAMPLES)
def test_children_match_the_golden_files(sample: str) -> None:
    expected = golden.path(sample).read_text(encoding="utf-8")
    assert golden.rendered(golden.SAMPLES[sample]()) == expected, golden.__doc__


@pytest.mark.parametrize("sample", golden.SAMPLES)
def test_children_are_valid_kubernetes_objects(sample: str) -> None:
    for wanted in all_children(golden.SAMPLES[sample]()).values():
        if wanted["kind"] not in FOREIGN_KINDS:
            kubernetes_schemas.validate(wanted)


@pytest.mark.parametrize("sample", golden.SAMPLES)
def test_children_are_plain_data(sample: str) -> None:
    for wanted in all_children(golden.SAMPLES[sample]()).values():
        # Enums and tuples would not survive the round trip.
        assert yaml.safe_load(yaml.safe_dump(wanted)) == wanted


@pytest.mark.parametrize("sample", golden.SAMPLES)
def test_children_are_owned_and_labelled(sample: str) -> None:
    cluster = golden.SAMPLES[sample]()
    for wanted in all_children(cluster).values():
        metadata = wanted["metadata"]
        (owner,) = metadata["ownerReferences"]
        assert (owner["kind"], owner["name"]) == ("PartiCluster", cluster.ref.name)
        assert owner["uid"] == cluster.ref.uid
        assert owner["controller"] is True
        assert metadata["namespace"] == cluster.ref.namespace
        assert metadata["labels"][names.CLUSTER_LABEL] == cluster.ref.name
        assert metadata["labels"][names.MANAGED_BY_LABEL] == "parti-operator"
        assert len(metadata["annotations"][names.SPEC_HASH_ANNOTATION]) == 16


def test_the_spec_determines_the_set_of_children() -> None:
    assert list(all_children(samples.minimal())) == [
        "ConfigMap/orders-sidecar",
        "Service/orders-peers",
        "Service/orders",
        "PodDisruptionBudget/orders",
        "PodMonitor/orders",
        "StatefulSet/orders",
    ]
    assert "NetworkPolicy/orders" in all_children(samples.full())
    assert "PodMonitor/orders" not in all_children(samples.ephemeral())


def test_a_pod_monitor_is_created_only_if_its_kind_is_installed() -> None:
    kinds = {one["kind"] for one in children(samples.minimal(), replicas=3)}
    assert "PodMonitor" not in kinds


def test_rendering_is_deterministic() -> None:
    assert all_children(samples.full()) == all_children(samples.full())


def test_a_dropped_field_is_detected_by_the_spec_hash() -> None:
    before = all_children(cluster_spec(service={"annotations": {"a": "b"}}))["Service/orders"]
    after = all_children(cluster_spec())["Service/orders"]
    assert differs(after, before)
    unmarked = {**after, "metadata": {**after["metadata"], "annotations": {}}}
    assert not differs(unmarked, before), "only the hash differs"


def test_scaling_changes_only_the_stateful_set() -> None:
    before, after = all_children(samples.full(), 3), all_children(samples.full(), 5)
    changed = [key for key in before if before[key] != after[key]]
    assert changed == ["StatefulSet/orders"]
    one, other = before["StatefulSet/orders"]["spec"], after["StatefulSet/orders"]["spec"]
    assert one["template"] == other["template"]
    assert (one["replicas"], other["replicas"]) == (3, 5)


@pytest.mark.parametrize(
    "spec",
    [
        {"timeouts": {"drain": "30s"}},
        {"mode": "Available", "availableFor": "5s"},
        {"sidecar": {"logLevel": "debug"}},
        {"sidecar": {"image": "other"}},
    ],
    ids=str,
)
def test_startup_settings_change_the_pod_template(spec: dict[str, Any]) -> None:
    assert template(cluster_spec(**spec)) != template(cluster_spec())


@pytest.mark.parametrize(
    "spec",
    [
        {"placement": {"strategy": "round-robin"}},
        {"rebalance": {"mode": "Manual"}},
        {"voters": 5},
        {"timeouts": {"failure": "1h"}},
        {"service": {"annotations": {"a": "b"}}},
        {"networkPolicy": {"enabled": True}},
        {"disruption": {"maxUnavailable": 2}},
        {"paused": True},
    ],
    ids=str,
)
def test_runtime_settings_leave_the_pod_template_unchanged(spec: dict[str, Any]) -> None:
    assert template(cluster_spec(**spec)) == template(cluster_spec())


def template(cluster: ClusterSpec) -> Any:
    return all_children(cluster)["StatefulSet/orders"]["spec"]["template"]
