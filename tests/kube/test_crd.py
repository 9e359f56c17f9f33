"""The CRD on a real API server: what it accepts and rejects, its messages, defaults and columns.

The tests use a copy of the CRD with its own group and plural. So a chart on the same cluster is not
disturbed, and `kubectl get particlusters`, which caches groups, never resolves to the copy.
"""

import json
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest
import yaml

from parti_cli.convert.kube_yaml import dump
from parti_cli.convert.manifests import read_objects
from parti_operator.children import stateful_set
from parti_operator.spec.nulls import without_nulls
from tests.charts import crd, crd_cases
from tests.kube.scratch import scratch_namespace
from tests.kube.testbed.commands import TestbedError, wait_for
from tests.kube.testbed.kubectl import Kubectl
from tests.parti_cli.convert import deployments
from tests.parti_cli.convert.scalars import PLAIN_VALUES

GROUP = "crd-test.parti.dev"
SAMPLES = sorted((crd.ROOT / "manifests" / "samples").glob("*.yaml"))
NAMES = {
    "kind": "PartiCluster",
    "listKind": "PartiClusterList",
    "plural": "particlustercopies",
    "singular": "particlustercopy",
}
RESOURCE = f"{NAMES['plural']}.{GROUP}"
ESTABLISHED_S = 30.0


@pytest.fixture(scope="module", autouse=True)
def crd_copy(kubectl: Kubectl) -> Iterator[None]:
    """Install the CRD under another group; deleting it deletes its resources too."""
    copy: dict[str, Any] = deepcopy(dict(crd.definition()))
    copy["metadata"] = {"name": RESOURCE}
    copy["spec"] |= {"group": GROUP, "names": NAMES}
    kubectl("apply", "--server-side", "--filename=-", given=json.dumps(copy))
    try:
        wait_for(lambda: _is_served(kubectl), ESTABLISHED_S, "the CRD to be served")
        yield
    finally:
        kubectl("delete", "crd", RESOURCE)


@pytest.fixture(scope="module")
def place(kubectl: Kubectl, crd_copy: None) -> Iterator[Kubectl]:
    """One namespace for all tests here, most of which are dry runs."""
    with scratch_namespace(kubectl) as scoped:
        yield scoped


def _is_served(kubectl: Kubectl) -> bool:
    try:
        return kubectl.items(RESOURCE) == []
    except TestbedError:
        return False


def _document(changes: crd_cases.Changes, name: str = "orders") -> str:
    resource = crd_cases.resource(changes, name) | {"apiVersion": f"{GROUP}/v1alpha1"}
    return json.dumps(resource)


def _title(case: crd_cases.Creation | crd_cases.Update) -> str:
    return case.title


@pytest.mark.parametrize("case", crd_cases.CREATIONS, ids=_title)
def test_a_resource_is_accepted_or_refused(place: Kubectl, case: crd_cases.Creation) -> None:
    document = _document(case.changes, case.name)
    create = ("create", "--dry-run=server", "--validate=strict", "--filename=-")
    if case.refusal:
        assert case.refusal in place.refused(*create, given=document)
    else:
        place(*create, given=document)


@pytest.mark.parametrize("case", crd_cases.UPDATES, ids=_title)
def test_a_change_is_accepted_or_refused(place: Kubectl, case: crd_cases.Update) -> None:
    name = case.title.replace(" ", "-")
    place("create", "--filename=-", given=_document(case.before, name))
    replace = ("replace", "--filename=-")
    if case.refusal:
        assert case.refusal in place.refused(*replace, given=_document(case.changes, name))
    else:
        place(*replace, given=_document(case.changes, name))


def test_defaults_are_filled_in_and_unknown_fields_are_reported(place: Kubectl) -> None:
    place("create", "--filename=-", given=_document({}, "defaults"))
    spec = place.json(RESOURCE, "defaults")["spec"]
    assert (spec["replicas"], spec["partitions"], spec["voters"]) == (3, 64, 3)
    assert spec["timeouts"]["failure"] == "5m"
    assert spec["storage"]["retention"] == {"whenDeleted": "Retain", "whenScaled": "Delete"}
    assert place.json(RESOURCE, "defaults")["status"] == {"observedGeneration": 0}
    misspelt = _document({"replica": 3}, "other")
    strict = ("create", "--validate=strict", "--filename=-")
    assert 'unknown field "spec.replica"' in place.refused(*strict, given=misspelt)


def test_it_is_scaled_by_its_subresource_within_its_bounds(place: Kubectl) -> None:
    place("create", "--filename=-", given=_document({}, "scaled"))
    place("scale", RESOURCE, "scaled", "--replicas=5")
    assert place.json(RESOURCE, "scaled")["spec"]["replicas"] == 5
    refusal = place.refused("scale", RESOURCE, "scaled", "--replicas=0")
    assert "greater than or equal to 1" in refusal


def test_a_running_gateway_needs_no_statement_on_stale_state(place: Kubectl) -> None:
    """A resource that was stored before the rule can be changed, scaled and given a status."""
    gateway = {"port": 8080, "routes": [{"path": "/docs/{key}"}]}
    stated = _document({"gateway": gateway | {"noStaleState": True}}, "running")
    unstated = _document({"gateway": gateway}, "running")
    patch = ("patch", RESOURCE, "running", "--type=merge", "-p")
    apply = ("apply", "--server-side", "--force-conflicts", "--filename=-")
    place(*apply, given=stated)
    assert "noStaleState" in place.refused(*apply, given=unstated)
    place(*patch, '{"status": {"observedGeneration": 1}}', "--subresource=status")
    place(*apply, given=unstated)
    assert "noStaleState" not in place.json(RESOURCE, "running")["spec"]["gateway"]

    place("replace", "--filename=-", given=unstated)
    place(*patch, '{"spec": {"gateway": {"port": 8081}}}')
    place("scale", RESOURCE, "running", "--replicas=5")
    place(*patch, '{"status": {"observedGeneration": 4}}', "--subresource=status")
    found = place.json(RESOURCE, "running")
    assert (found["spec"]["replicas"], found["status"]["observedGeneration"]) == (5, 4)


def test_the_most_and_longest_routes_can_be_compared(place: Kubectl) -> None:
    """The rule on a route's key compares all pairs, within the API server's limit of cost."""
    schema = crd.schema()["properties"]["spec"]["properties"]["gateway"]["properties"]["routes"]
    fields = schema["items"]["properties"]
    path = "/".ljust(fields["path"]["maxLength"], "a")
    headers = [str(n).rjust(fields["header"]["maxLength"], "x") for n in range(schema["maxItems"])]
    routes = [{"path": path, "header": header} for header in headers]
    gateway = {"port": 8080, "noStaleState": True, "routes": routes}
    place("create", "--filename=-", given=_document({"gateway": gateway}, "routed"))
    changed = gateway | {"routes": routes[::-1]}
    place("replace", "--filename=-", given=_document({"gateway": changed}, "routed"))


def test_a_split_can_be_reverted_until_it_has_begun(place: Kubectl) -> None:
    place("create", "--filename=-", given=_document({"partitions": 256}, "split"))
    patch = ("patch", RESOURCE, "split", "--type=merge", "-p")
    place(*patch, '{"status": {"partitions": {"total": 64}}}', "--subresource=status")
    assert "only be multiplied" in place.refused(*patch, '{"spec": {"partitions": 32}}')
    place(*patch, '{"spec": {"partitions": 64}}')


def test_a_size_can_be_reverted_while_the_volumes_have_not_grown(place: Kubectl) -> None:
    place("create", "--filename=-", given=_document({"storage.size": "5Gi"}, "grown"))
    patch = ("patch", RESOURCE, "grown", "--type=merge", "-p")
    place(*patch, '{"status": {"storageSize": "2Gi"}}', "--subresource=status")
    assert "may only grow" in place.refused(*patch, '{"spec": {"storage": {"size": "1Gi"}}}')
    place(*patch, '{"spec": {"storage": {"size": "2048Mi"}}}')
    place(*patch, '{"spec": {"storage": {"size": "100Gi"}}}')
    place(*patch, '{"spec": {"storage": {"size": "2Gi"}}}')


def test_a_table_has_the_columns_of_the_status(place: Kubectl) -> None:
    place("create", "--filename=-", given=_document({}, "shown"))
    status = {"ready": "3/3", "phase": "Ready", "leader": "orders-1", "term": 7}
    status |= {"partitions": {"total": 64, "moving": 2}}
    patch = json.dumps({"status": status})
    place("patch", RESOURCE, "shown", "--subresource=status", "--type=merge", "-p", patch)
    header, row = place("get", RESOURCE, "shown", "--output=wide").splitlines()
    assert header.split() == [
        *(
            "NAME",
            "READY",
            "PHASE",
            "LEADER",
            "PARTITIONS",
            "MOVING",
            "AGE",
            "VERSION",
            "LEVEL",
            "TERM",
            "BACKUP",
        )
    ]
    assert row.split()[:6] == ["shown", "3/3", "Ready", "orders-1", "64", "2"]
    assert row[header.index("TERM") :].split()[0] == "7"


def test_every_field_of_the_spec_is_explained(kubectl: Kubectl) -> None:
    recursive = kubectl("explain", f"{RESOURCE}.spec", "--recursive")
    names = {line.split("\t")[0].strip() for line in recursive.splitlines() if "\t<" in line}
    spec = crd.schema()["properties"]["spec"]
    paths = [path for path, _ in crd.nodes(spec) if path and not path.endswith(("[]", ".*"))]
    assert {path.rpartition(".")[2] for path in paths} == names
    output = kubectl("explain", f"{RESOURCE}.spec.timeouts.failure")
    assert "replaces it by a new one" in output


@pytest.mark.parametrize("path", SAMPLES, ids=lambda path: path.stem)
def test_samples_are_accepted(place: Kubectl, path: Path) -> None:
    sample = yaml.safe_load(path.read_text(encoding="utf-8"))
    sample["apiVersion"] = f"{GROUP}/v1alpha1"
    create = ("create", "--dry-run=server", "--validate=strict", "--filename=-")
    place(*create, given=json.dumps(sample))


def test_server_side_apply_can_empty_the_fields_that_a_release_has_filled(place: Kubectl) -> None:
    """Helm 4 does this in a rollback to a chart's defaults, such as `resources: {}`."""
    for template in crd_cases.filled_template(), crd_cases.filled_template(lambda _: {}):
        document = _document({"template": template}, "emptied")
        place("apply", "--server-side", "--filename=-", given=document)
    assert without_nulls(place.json(RESOURCE, "emptied")["spec"]["template"]) == template


def _dry_run(place: Kubectl, *documents: str) -> list[dict[str, Any]]:
    """Return the objects as the API server would store them."""
    create = ("create", "--dry-run=server", "--validate=strict", "--output=json", "--filename=-")
    text = "\n---\n".join(documents).replace("parti.dev/v1alpha1", f"{GROUP}/v1alpha1")
    stored = read_objects(place(*create, given=text).encode())
    assert len(stored) == len(documents)
    return stored


def test_converted_public_deployments_and_their_pods_are_accepted(place: Kubectl) -> None:
    """Each is converted as it is written, and as `kubectl get` prints it, with all defaults."""
    written = deployments.public_deployments()
    for each in written:
        each["metadata"].pop("namespace", None)
    create = ("create", "--dry-run=server", "--validate=false", "--output=json", "--filename=-")
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": written})
    printed = read_objects(place(*create, given=listing).encode())
    results = [deployments.with_remedies(each) for each in written]
    results += [deployments.with_remedies(each, deployments.ROUTE) for each in printed]
    converted = [result.stdout for result in results if result.exit_code == 0]
    assert len(converted) >= 2 * len(written) - 2
    members = [stateful_set(deployments.parsed(each), 3) for each in _dry_run(place, *converted)]
    for each in members:
        each["metadata"] = {"name": each["metadata"]["name"]}
    _dry_run(place, *map(yaml.safe_dump, members))


def test_kubectl_reads_plain_values_as_the_conversion_does(place: Kubectl) -> None:
    resource = yaml.safe_load(_document({}))
    resource["spec"]["template"]["spec"] |= {"plain": "VALUES", "quoted": [*PLAIN_VALUES]}
    text = dump(resource, {}).replace("VALUES", "".join(f"\n        - {v}" for v in PLAIN_VALUES))
    [stored] = _dry_run(place, text.replace(f"{GROUP}/", "parti.dev/"))
    pod = stored["spec"]["template"]["spec"]
    assert dict(zip(pod["quoted"], pod["plain"], strict=True)) == PLAIN_VALUES
