"""Fixtures of the gateway's tests in one process."""

import pytest

from tests.parti_gateway.grpc_rig import grpc_rig
from tests.parti_gateway.rig import running_rig


@pytest.fixture
async def rig(connections_end):
    """Two members; clients reach the owner through the other one."""
    async with running_rig() as running:
        yield running


@pytest.fixture(params=["remote", "local"])
async def either_rig(request, connections_end):
    """Like `rig`, and also with an origin that owns the partition itself."""
    async with running_rig(remote=request.param == "remote") as running:
        yield running


@pytest.fixture
async def calls(connections_end):
    """Two members with the protocol gRPC, and a client at the one that is not the owner."""
    async with grpc_rig() as running:
        yield running
