"""Shared by the tests of invalid input: a small cluster, and a check that it still serves."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from parti_cli.dev.cluster import DevCluster
from parti_proto import app_pb2, peer_pb2
from parti_shard.errors import Executed, Failure, Reason
from tests.parti_sidecar.api_clients import Client
from tests.process.harness import Harness
from tests.support.clusters import wait_settled

PARTITIONS = 16
UNKNOWN_ID = 0xBAD  # the id of an unknown member
GARBAGE = b"\xff\xfe\xfd no message of any protocol \x00\x01"
TWICE = b"x:1 echo"

WRONG_PEERS = [
    ({"cluster_id": "other-cluster"}, Reason.WRONG_CLUSTER),
    ({"cluster_id": ""}, Reason.WRONG_CLUSTER),
    ({"protocol_version": 0}, Reason.PROTOCOL_VERSION),
    ({"protocol_version": 2}, Reason.PROTOCOL_VERSION),
    ({"to_member": UNKNOWN_ID}, Reason.UNKNOWN_MEMBER),
]


@contextmanager
def serving_cluster(folder: Path) -> Iterator[DevCluster]:
    """Start a cluster of two members and wait until all partitions are owned.

    Afterwards, assert that no input made a sidecar log an unexpected exception.
    """
    harness = Harness(folder)
    with harness.cluster as running:
        running.up(2, partitions=PARTITIONS, worker=harness.worker_command)
        wait_settled(running)
        yield running
        for name in running.running():
            log = running.files.log(name, "sidecar").read_text(encoding="utf-8")
            assert "Traceback" not in log, log


async def serves(client: Client) -> None:
    """Assert that every partition answers."""
    for partition in range(PARTITIONS):
        request = app_pb2.SendRequest(partition=partition, payload=b"good:1 echo")
        reply = await client.open("Router.Send", request)
        assert reply.payload == request.payload


def refused(failure: Failure, reason: Reason) -> None:
    assert (failure.reason, failure.executed) == (reason, Executed.NO), failure


async def handshake(cluster: DevCluster, **changes: Any) -> peer_pb2.Handshake:
    status = await asyncio.to_thread(cluster.status, "m1")
    good: dict[str, Any] = {
        "protocol_version": 1,
        "cluster_id": status.cluster_id,
        "from_member": UNKNOWN_ID,
        "to_member": status.member_id,
        "level": status.level,
        "version": status.version,
    }
    return peer_pb2.Handshake(**{**good, **changes})
