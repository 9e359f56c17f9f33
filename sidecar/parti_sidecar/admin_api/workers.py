"""Collects the answer to `Router.ListWorkers` from the members that own partitions."""

import asyncio

from parti_proto import app_pb2
from parti_shard.ids import MemberId
from parti_sidecar.app_api.table_messages import table_of
from parti_sidecar.peer_api.member_calls import CALLS_AT_ONCE, status_at
from parti_sidecar.running.failing_items import failing_items
from parti_sidecar.running.sidecar import RunningSidecar


async def list_workers(sidecar: RunningSidecar) -> app_pb2.ListWorkersReply:
    """Ask every owner about its worker. Raise PartiError before this member is in a cluster."""
    table = table_of(sidecar)
    owners = set(table.owner)
    names = {each: record.name for each, record in table.members.items() if each in owners}
    calls = asyncio.Semaphore(CALLS_AT_ONCE)

    async def ask(member: MemberId) -> app_pb2.WorkerInfo | None:
        if member == sidecar.me:
            return _local_worker(sidecar)
        async with calls:
            status = await status_at(sidecar, member)
        if status is None:
            return None
        sets = status.worker_item_sets if status.HasField("worker_item_sets") else None
        return app_pb2.WorkerInfo(
            attached=status.worker_attached, item_sets=sets, failing_items=status.failing_items
        )

    answers = zip(names.values(), await asyncio.gather(*map(ask, names)), strict=True)
    return app_pb2.ListWorkersReply(workers={name: one for name, one in answers if one is not None})


def _local_worker(sidecar: RunningSidecar) -> app_pb2.WorkerInfo:
    router = sidecar.router
    assert router is not None, "there is a table"
    failing = failing_items(router, sidecar.now_ms())
    worker = app_pb2.WorkerInfo(attached=router.worker_attached, failing_items=failing)
    if worker.attached and router.worker_item_sets is not None:
        worker.item_sets.CopyFrom(app_pb2.ItemSets(names=sorted(router.worker_item_sets)))
    return worker
