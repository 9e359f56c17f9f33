"""A release succeeds while the members of two nodes cannot reach each other (G9)."""

from collections import Counter
from contextlib import ExitStack, contextmanager
from itertools import permutations

import pytest

from tests.kube.scenarios.objects import SIDECAR
from tests.kube.testbed.api import STORAGE_LOCAL
from tests.kube.testbed.layout import pod_network

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
# Local volumes keep each pod on its node, so that the release cannot move a relay into the cut.
SPEC = {"replicas": 4, "storage": {"className": STORAGE_LOCAL}}


@contextmanager
def blocked(cluster, source, target):
    """Drop what the pods of one node send to the members' ports on another."""
    network = pod_network(cluster.nodes().status().machine(target).number)
    rule = f"PREROUTING -t raw -d {network} -p tcp -m multiport --dports 5101,5105 -j DROP".split()
    cluster.nodes().exec(source, "iptables", "-I", *rule)
    try:
        yield
    finally:
        cluster.nodes().exec(source, "iptables", "-D", *rule)


def test_a_release_fails_no_message_during_a_cut_between_two_nodes(cluster, harness):
    with harness.scenario("apply", graceful=True):
        harness.apply(**SPEC)
    names = [pod["metadata"]["name"] for pod in harness.pods()]
    # The third node has two pods, so that a relay is left while one of them is replaced.
    _, *ends = (node for node, _ in Counter(map(harness.node_of, names)).most_common())
    assert len(ends) == 2, ends

    def detours():
        said = harness.kubectl.exec(names[0], "parti", "members", "-o", "json", container=SIDECAR)
        return said.count("works only through")

    with ExitStack() as stack:
        with harness.scenario("a cut between two nodes", graceful=False):
            for source, target in permutations(ends):
                stack.enter_context(blocked(cluster, source, target))
            harness.wait("detours in both directions", lambda: detours() >= 2)
        with harness.scenario("a release during the cut", graceful=True):
            harness.apply(image=harness.images.app_next, **SPEC)
        images = {pod["spec"]["containers"][0]["image"] for pod in harness.pods()}
        assert images == {harness.images.app_next}
        assert detours() >= 2
