"""An HTTP server with items, fed also by a Deployment, through a split and a rolling update."""

import json

import pytest
from click.testing import CliRunner

from parti_cli.plugin import plugin
from parti_operator import names
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import FOLDER, NAME, SIDECAR, WORKER, Document, parti_cluster
from tests.kube.testbed import programs
from tests.kube.testbed.api import condition


def template(image: str) -> Document:
    made: Document = parti_cluster(image, {})["spec"]["template"]
    made["spec"]["containers"][0]["args"] = ["tests.kube.app.http_worker", FOLDER]
    return made


def sending_pod(image: str, cluster: str) -> Document:
    """Return a pod template with only the load container and the send-to annotation."""
    pod = template(image)["spec"]
    del pod["containers"][0]
    pod["securityContext"] = {
        "runAsNonRoot": True,
        "fsGroup": 65_532,
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    metadata = {"labels": {"app": "web"}, "annotations": {names.SEND_TO_ANNOTATION: cluster}}
    return {"metadata": metadata, "spec": pod}


def asked(harness: Harness, *command: str) -> str:
    return harness.kubectl.exec(f"{NAME}-0", "parti", *command, "--output=json", container=SIDECAR)


def regions(**weights: int) -> list[Document]:
    rows = [{"name": name, "weight": weight} for name, weight in weights.items()]
    return [{"set": "regions", "names": rows}]


def weights_of_regions(harness: Harness) -> dict[str, int]:
    rows = map(json.loads, asked(harness, "items", "list", "regions").splitlines())
    return {row["name"]: row["weight"] for row in rows}


def senders(harness: Harness) -> list[Document]:
    return [row for row in json.loads(asked(harness, "members")) if row["name"].startswith("web-")]


def test_an_http_server_serves_with_its_items_and_its_own_port(harness: Harness) -> None:
    with harness.scenario("apply an HTTP server", graceful=True):
        harness.apply(
            template=template(harness.images.app),
            http={"port": 8080, "container": WORKER},
            items=regions(eu=1, us=1),
            service={"type": "NodePort", "ports": [{"name": "web", "port": 80}]},
        )
    assert weights_of_regions(harness) == {"eu": 1, "us": 1}
    [port] = harness.kubectl.json("service", NAME)["spec"]["ports"]
    assert (port["port"], "nodePort" in port) == (80, True)


def test_a_pod_that_names_an_unknown_cluster_is_refused_with_the_reason(harness: Harness) -> None:
    pod = {"apiVersion": "v1", "kind": "Pod", **sending_pod(harness.images.app, "odrers")}
    pod["metadata"]["name"] = "misspelt"
    refusal = harness.kubectl.refused("create", "--filename=-", given=json.dumps(pod))
    assert "has no PartiCluster 'odrers'" in refusal


def test_an_annotated_deployment_sends_over_tls(harness: Harness) -> None:
    assert condition(harness.resource(), "Encrypted") == "True"
    pod = sending_pod(harness.images.app, NAME)
    spec = {"replicas": 2, "selector": {"matchLabels": pod["metadata"]["labels"]}, "template": pod}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}}
    with harness.scenario("a Deployment of two senders", graceful=True):
        harness.kubectl.apply({**deployment, "spec": spec})
        harness.wait(
            "the senders",
            lambda: [condition(each, "Ready") for each in harness.senders()] == ["True", "True"],
            120.0,
        )
    assert [row["role"] for row in senders(harness)] == ["learner", "learner"]
    with harness.scenario("one sender ends", graceful=True):
        harness.kubectl("scale", "deployment/web", "--replicas=1")
        harness.wait("the end of a sender", lambda: len(harness.senders()) == 1)


def test_a_split_and_other_items_replace_no_pod(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = harness.processes()
    with harness.scenario("split 64 to 128 by the spec, other items", graceful=True):
        harness.change(partitions=128, items=regions(eu=2, asia=1))
    assert weights_of_regions(harness) == {"eu": 2, "asia": 1}
    monkeypatch.setenv("PATH", str(programs.programs_folder()), prepend=":")
    where = [
        f"--kubeconfig={harness.kubectl.kubeconfig}",
        f"--namespace={harness.kubectl.namespace}",
    ]
    listed = CliRunner().invoke(plugin, ["items", NAME, "list", "regions", *where])
    assert (listed.exit_code, "asia" in listed.output) == (0, True), listed.output
    with harness.scenario("kubectl parti split to 256", graceful=True):
        done = CliRunner().invoke(plugin, ["split", NAME, "256", "--yes", *where])
        assert done.exit_code == 0, done.output
    assert harness.status()["partitions"]["owned"] == 256
    assert harness.processes() == before


def test_a_server_that_exits_at_sigterm_fails_no_message(harness: Harness) -> None:
    with harness.scenario("rolling update of an HTTP server", graceful=True):
        harness.change(template=template(harness.images.app_next))
    assert {pod["spec"]["containers"][0]["image"] for pod in harness.pods()} == {
        harness.images.app_next
    }
    # In a rollout the operator drains first. Here only the preStop hook keeps the server alive.
    with harness.scenario("delete the pod of an HTTP server", graceful=True):
        before = harness.uid(f"{NAME}-1")
        harness.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
        harness.wait_replaced(f"{NAME}-1", before)


def test_a_terminated_sender_is_removed_from_the_cluster(harness: Harness) -> None:
    harness.wait("its removal", lambda: len(senders(harness)) == 1, 90.0)
