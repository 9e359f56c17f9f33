"""Two members that serve the Admin API, and a client of each."""

from collections.abc import AsyncIterator

import pytest

from parti_sidecar.process.grpc_servers import ApiSettings
from tests.parti_sidecar.admin_api.real_member import PARTITIONS, real_member
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.stub_sidecar import FakeCluster, StubSidecar


@pytest.fixture
async def cluster() -> AsyncIterator[FakeCluster]:
    """Two members; the first leads and owns partition 3."""
    made = FakeCluster(count=2, partitions=PARTITIONS)
    await made.start(ApiSettings(version="9.9"))
    made.grant(3, made.nodes[0].sidecar)
    for node in made.nodes:
        node.sidecar.member = real_member(node.sidecar)
    yield made
    await made.stop()


@pytest.fixture
def leader(cluster: FakeCluster) -> StubSidecar:
    return cluster.nodes[0].sidecar


@pytest.fixture(params=[0, 1], ids=["at the leader", "at another member"])
async def client(cluster: FakeCluster, request: pytest.FixtureRequest) -> AsyncIterator[Client]:
    async with Client(cluster.nodes[request.param].bound.admin) as made:
        yield made
