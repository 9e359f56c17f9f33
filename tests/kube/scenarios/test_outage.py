"""Messages are unaffected while the apiserver is down.

This is a separate file because `make kube` omits it: the nodes' watches and proxies stall for a
minute afterwards.
"""

import time

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation

API_AWAY_S = 30.0


def test_messages_flow_while_the_apiserver_is_away(
    harness: Harness, installation: Installation
) -> None:
    harness.apply()
    harness.wait_whole()
    testbed = harness.cluster.nodes()
    with harness.scenario("apiserver stopped for 30 s", graceful=True):
        testbed.stop_apiserver()
        try:
            time.sleep(API_AWAY_S)
        finally:
            testbed.start_apiserver()
    installation.wait_ready()
