"""No password in an application's error reaches a reader, a status, an Event or a sidecar's log."""

import sys
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.gateway import gateway_flags
from parti_operator.admin_messages import sidecar_seen
from parti_operator.plan.planner import plan
from parti_proto import admin_pb2
from tests.parti_operator.plan.observations import NOW_MS, observed
from tests.parti_operator.plan.worker_observations import sidecars
from tests.sdks.deployment import deployment, with_host
from tests.support.sdks import go_app, go_worker_app, typescript_app
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

HERE = Path(__file__).parent
MASKED = "marked amqp://***@search.example password=***"


def answers_to_a_reader(cluster):
    with cluster.admin("m1", 30) as admin:
        stub = admin.stub
        return [
            admin.call(stub.GetStatus, admin_pb2.GetStatusRequest(health=True)),
            admin.call(stub.ListMembers, admin_pb2.ListMembersRequest(ask_members=True)),
            admin.call(stub.ExplainPartition, admin_pb2.ExplainPartitionRequest(partition=0)),
            admin.call(stub.ListPartitions, admin_pb2.ListPartitionsRequest()),
        ]


def status_and_events(status):
    """Return what the operator plans to write about a cluster in which a pod has these problems."""
    seen = sidecar_seen(status)
    problems = ("database_problem", "failed_check", "unhealthy", "partitions_failed", "failure")
    pods = sidecars(pod2={name: getattr(seen, name) for name in problems})
    planned = plan(observed(sidecars=pods), NOW_MS)
    return str((planned.status, planned.events))


@pytest.mark.parametrize(
    "kind", ["python", "grpc", "http", "gateway", pytest.param("go", marks=pytest.mark.external)]
)
def test_the_errors_of_a_worker_are_shown_without_passwords(kind, tmp_path):
    is_http = kind in ("http", "gateway")
    worker = [sys.executable, str(HERE / "failing_worker.py"), "http" if is_http else kind]
    settings = {
        "http": ["--worker-partitions-path", "/partitions"],
        "gateway": ["--gateway-partitions-path", "/partitions", *gateway_flags(["/{key}"])],
    }.get(kind, ["--unhealthy-failover-ms", "3000"])
    with DevCluster(tmp_path / "dev") as cluster:
        cluster.up(
            1,
            partitions=1,
            worker=go_worker_app(HERE / "go") if kind == "go" else worker,
            http_path="/messages" if kind == "http" else "",
            sidecar_arguments=settings,
        )
        wait_until(lambda: cluster.status("m1", 30).troubles, "a failed start")
        answers = answers_to_a_reader(cluster)
        log = cluster.files.log("m1", "sidecar").read_text()
    shown = [*map(str, answers), status_and_events(answers[0])]
    assert MASKED in shown[0]
    assert MASKED in shown[-1]
    assert "marked" in log or kind in ("python", "go"), "these workers log their errors themselves"
    for text in (*shown, log):
        assert "hunter2" not in text


@pytest.mark.parametrize(
    "language",
    ["python", *(pytest.param(each, marks=pytest.mark.external) for each in ("typescript", "go"))],
)
def test_the_errors_of_an_entity_show_passwords_only_to_its_caller(language, tmp_path):
    if language == "python":
        command = [sys.executable, HERE / "failing_worker.py", "entities"]
    else:
        build = go_app if language == "go" else typescript_app
        command = with_host(build(HERE / "entities" / language), f"sqlite:///{tmp_path}/vault.db")
    with deployment(tmp_path) as deployed:
        deployed.deploy(command, serves="Vault.later")
        logs = deployed.cluster.files.log
        wait_until(lambda: "marked" in logs("m1", "worker").read_text(), "a failed reminder")
        for method in ("Vault.fail", "Vault.read"):
            assert "marked" in str(deployed.call(method, "key"))
        answers = answers_to_a_reader(deployed.cluster)
        log = logs("m1", "sidecar").read_text()
    for text in (*map(str, answers), status_and_events(answers[0]), log):
        assert "hunter2" not in text
