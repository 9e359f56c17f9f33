"""One team cannot stall or stop the operator that it shares with another.

The real operator runs on a real API server. Each case of `odd_teams` gets a namespace, and
meanwhile another team keeps creating and scaling clusters.
"""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from parti_operator.kube.api import PARTI_CLUSTER, STATEFUL_SET
from tests.kube.bare_operator import THE_LEASE, clear, install, leading, path_of
from tests.kube.operator_objects import particluster
from tests.kube.scenarios.odd_teams import CASES, OTHER, PRIVATE, Team
from tests.kube.testbed.commands import wait_for
from tests.process.limits.memory import peak_bytes
from tests.support.repetitions import FULL_COUNTS
from tools.render_manifests import CHART

pytestmark = pytest.mark.timeout(400)

LONGER_S_MAX = 2.0
WAIT_S = 60.0
ROUNDS_AFTERWARDS = 3
QUICK = ("items 1,100 deep", "an RSA key and 121 CAs")
# The API server needs seconds of CPU for each write of these resources, also for their creation.
# On two cores, all its clients then wait, whatever the operator does. The test only reports that.
SATURATE_THE_API_SERVER = ("wide items in three clusters", "large items in eight clusters")
# Listing these every 10 s would itself keep the API server busy.
WITH_DEFAULT_RESYNC = ("100 large ConfigMaps",)
# These share one operator. The other cases cost time or memory, whose bounds are for one odd team.
ODD_NAMES = [case for case in CASES if case.startswith(("the Secret", "odd names"))]
GROUPS = {case: [case] for case in CASES if FULL_COUNTS or case not in ODD_NAMES}
GROUPS["all odd names"] = ODD_NAMES
_numbers = itertools.count()


@pytest.fixture(scope="module")
def plane(control_plane):
    install(control_plane, OTHER)
    return control_plane


@pytest.fixture
def teams(plane, cases):
    """A team for each of the test's cases."""
    found = {case: Team(plane, f"odd-{next(_numbers)}") for case in cases}
    namespaces = [team.namespace for team in found.values()]
    for namespace in namespaces:
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    yield found
    for namespace in (*namespaces, OTHER):
        clear(plane, namespace)


class OtherTeam:
    """Creates a cluster in each round, and then scales and deletes that of the round before.

    It does not scale the new one at once. That would conflict with the operator's write of its
    status in some rounds, which costs a further pass, also without any odd object.
    """

    def __init__(self, plane):
        self.plane = plane
        self.resource = particluster(plane.kubectl.within(OTHER))
        self.last = self.create()

    def seconds_to_create_and_scale(self, operator):
        began_s = time.monotonic()
        older, self.last = self.last, self.create()
        self.wait_for_replicas(operator, self.last, 3)
        self.wait_until_settled(older)
        path = path_of(PARTI_CLUSTER, OTHER, older)
        self.plane.call("PATCH", path, {"spec": {"replicas": 5}})
        self.wait_for_replicas(operator, older, 5)
        waited_s = time.monotonic() - began_s
        self.plane.call("DELETE", path)
        return waited_s

    def create(self):
        name = self.resource["metadata"]["name"] = f"c{next(_numbers)}"
        self.plane.call("POST", path_of(PARTI_CLUSTER, OTHER), self.resource)
        return name

    def wait_until_settled(self, name):
        """Wait until the cluster has a status that is the same at two looks."""
        seen = []

        def is_settled():
            seen.append(self.plane.call("GET", path_of(PARTI_CLUSTER, OTHER, name)))
            return seen[-2:] == [seen[-1]] * 2 and '"phase"' in seen[-1]

        wait_for(is_settled, WAIT_S, f"the status of the other team's {name}", poll_s=0.3)

    def wait_for_replicas(self, operator, name, replicas):
        def has_them():
            assert operator.poll() is None, "the operator has exited"
            found = self.plane.call("GET", path_of(STATEFUL_SET, OTHER, name))
            return found and json.loads(found)["spec"]["replicas"] == replicas

        wait_for(has_them, WAIT_S, f"{replicas} replicas of the other team's {name}", poll_s=0.05)


def holder(plane):
    return json.loads(plane.call("GET", THE_LEASE))["spec"]["holderIdentity"]


def memory_limit_mib():
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    return int(values["resources"]["limits"]["memory"].removesuffix("Mi"))


def reads_of(plane, secret):
    lines = (plane.folder / "audit.log").read_text().splitlines()
    assert any("/secrets/" in line for line in lines)
    return [line for line in lines if f"/secrets/{secret}" in line]


def create_and_await_outcome(case, team, operator):
    kind, name, text = CASES[case](team)
    wait_for(
        lambda: operator.poll() or text in team.read(kind, name),
        WAIT_S,
        f"{text!r} in the {kind.name} of the case {case!r}",
        poll_s=0.5,
        seen=lambda: team.read(PARTI_CLUSTER)[-3_000:],
    )


def serve_all(plane, teams):
    """Check what becomes of all teams; return the other team's added wait, and the figures."""

    def create_odd_objects():
        for case, team in teams.items():
            create_and_await_outcome(case, team, operator)

    other = OtherTeam(plane)
    often = teams.keys().isdisjoint(WITH_DEFAULT_RESYNC)
    with leading(plane, resyncs_often=often) as operator, ThreadPoolExecutor(1) as odd_team:
        leader = holder(plane)
        first_alone_s = other.seconds_to_create_and_scale(operator)  # a new process is slower
        alone_s = other.seconds_to_create_and_scale(operator)
        odd, waits = odd_team.submit(create_odd_objects), []
        while not odd.done():
            waits.append(other.seconds_to_create_and_scale(operator))
        odd.result()
        waits += [other.seconds_to_create_and_scale(operator) for _ in range(ROUNDS_AFTERWARDS)]
        assert holder(plane) == leader
        peaks = [peak_bytes(operator.pid) >> 20]
    # A new process meets the odd objects in its listings.
    with leading(plane, resyncs_often=often) as operator:
        first_s = other.seconds_to_create_and_scale(operator)
        peaks.append(peak_bytes(operator.pid) >> 20)
    figures = (
        f"{max(waits):.1f} s against {alone_s:.1f} s alone; after a start, {first_s:.1f} s against"
        f" {first_alone_s:.1f} s; {max(peaks)} MiB"
    )
    assert reads_of(plane, PRIVATE) == []
    assert max(peaks) < memory_limit_mib(), figures
    return max(max(waits) - alone_s, first_s - first_alone_s), figures


@pytest.mark.parametrize("cases", [[case] for case in QUICK], ids=QUICK)
def test_the_other_team_is_served_and_the_odd_one_is_served_or_told(plane, teams):
    """Only deadlines apply here, because the check of each change runs this beside a compiler."""
    serve_all(plane, teams)


@pytest.mark.slow_on_kube
@pytest.mark.parametrize("cases", GROUPS.values(), ids=list(GROUPS))
def test_the_other_team_waits_hardly_longer_than_alone(plane, teams, record_property):
    longer_s, figures = serve_all(plane, teams)
    record_property("figures", figures)
    assert longer_s <= LONGER_S_MAX or set(teams) <= set(SATURATE_THE_API_SERVER), figures
