"""A wrong password, a rotated password and an outage of the entities' database, under load."""

import json
import time

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import DEADLINE_S, assert_all_succeed
from tests.kube.scenarios.counters import entities, start_counters, url_secret
from tests.kube.scenarios.objects import NAME, SIDECAR
from tests.kube.testbed.api import condition

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
OF_PODS = "FROM pg_stat_activity WHERE usename = 'shop'"
OUTAGE_S = 15.0  # well beyond the default of unhealthyFailover
DISCONNECT = f"SELECT pg_terminate_backend(pid) {OF_PODS}"


@pytest.fixture(scope="module", autouse=True)
def _called(harness, counter_image, database):
    start_counters(harness, counter_image)


def uids(harness):
    return {pod["metadata"]["uid"] for pod in harness.pods()}


def epochs(harness):
    command = ("parti", "partitions", "--output=json")
    said = json.loads(harness.kubectl.exec(f"{NAME}-0", *command, container=SIDECAR))
    return [(row["owner_name"], row["epoch"]) for row in said["partitions"]]


def wait_for_database_problem(harness):
    """Wait until Degraded reports the database, and return its message."""

    def degraded():
        [row] = (row for row in harness.status()["conditions"] if row["type"] == "Degraded")
        return row

    harness.wait("Degraded", lambda: degraded()["reason"] == "DatabaseUnavailable", DEADLINE_S)
    return degraded()["message"]


def test_a_roll_with_a_wrong_password_stops_at_the_first_pod(harness, record_property):
    before = uids(harness)
    harness.kubectl.apply(url_secret("mistyped", "wrong-secret"))
    harness.change(entities=entities("mistyped"))
    message = wait_for_database_problem(harness)
    assert "password authentication failed" in message
    assert "wrong-secret" not in message
    for _ in range(3):  # time in which a roll would have gone on
        assert_all_succeed(harness.kubectl, "caller")
    assert (len(before & uids(harness)), harness.status()["ready"]) == (2, "2/3")

    harness.change(entities=entities())
    harness.wait_whole(DEADLINE_S)
    assert len(before & uids(harness)) == 2
    record_property("calls", assert_all_succeed(harness.kubectl, "caller"))


def test_a_rotated_password_is_used_without_a_restart(harness, database, record_property):
    def is_mounted(pod):
        command = ("cat", f"{names.DATABASE_MOUNT}/url")
        name = pod["metadata"]["name"]
        return "second" in harness.kubectl.exec(name, *command, container=names.HOST_CONTAINER)

    processes = harness.processes()
    harness.kubectl.apply(url_secret(password="second-secret"))
    database.sql("ALTER ROLE shop PASSWORD 'second-secret'")
    harness.wait("the new file", lambda: all(map(is_mounted, harness.pods())), DEADLINE_S)
    assert "t" in database.sql(DISCONNECT)
    record_property("calls", assert_all_succeed(harness.kubectl, "caller"))
    assert harness.processes() == processes


def test_a_later_outage_degrades_the_cluster_and_leaves_its_pods_ready(harness, database):
    harness.wait_whole(DEADLINE_S)
    processes, before = harness.processes(), epochs(harness)
    database.sql("ALTER ROLE shop NOLOGIN")
    database.sql(DISCONNECT)
    assert "not permitted to log in" in wait_for_database_problem(harness)
    ends_s = time.monotonic() + OUTAGE_S
    harness.wait("a lasting outage", lambda: time.monotonic() >= ends_s)
    assert [condition(pod, "Ready") for pod in harness.pods()] == ["True"] * 3
    database.sql("ALTER ROLE shop LOGIN")
    harness.wait_whole(DEADLINE_S)
    assert (harness.processes(), epochs(harness)) == (processes, before)
