"""Messages are unaffected while the apiserver is down.

This is a separate file because `make kube` omits it: the nodes' watches and proxies stall for a
minute afterwards.
"""

from __future__ import annotations

import time

from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.world import World

API_AWAY_S = 30.0


def test_messages_flow_while_the_apiserver_is_away(
    world: World, installation: Installation
) -> None:
    world.apply()
    world.wait_whole()
    testbed = world.cluster.nodes()
    with world.scenario("apiserver stopped for 30 s", graceful=True):
        testbed.stop_apiserver()
        try:
            time.sleep(API_AWAY_S)
        finally:
            testbed.start_apiserver()
    installation.wait_ready()
