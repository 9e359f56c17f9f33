"""Converts the partition table to protobuf messages for clients, the CLI and watchers.

A large table is converted in slices that yield to the event loop, so that heartbeats are not
delayed. The result may include changes made meanwhile, but carries the index from before the first
slice, so a watcher misses no change.
"""

import asyncio
from collections.abc import Iterable

from parti_proto import app_pb2
from parti_shard.errors import PartiError, Reason, refuse
from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.state_machine.splits import Splits
from parti_shard.state_machine.table import Table
from parti_sidecar.running.sidecar import NOT_READY, RunningSidecar

# Partitions encoded in one step, which blocks the event loop for a few milliseconds.
SLICE_PARTITIONS = 1_024


def table_of(sidecar: RunningSidecar) -> Table:
    """Return the partition table. Raises PartiError (NOT_READY) until the member has one."""
    if sidecar.member is None or sidecar.member.table.partitions == 0:
        raise PartiError(NOT_READY)
    return sidecar.member.table


def target_partition(request: object, table: Table) -> PartitionId:
    """Return the partition that a request addresses by `partition` or `key`. Raises PartiError."""
    assert isinstance(request, app_pb2.SendRequest | app_pb2.LocateRequest)
    by_partition = request.HasField("partition")
    if by_partition == request.HasField("key"):
        refuse(Reason.BAD_TARGET, "give either a partition or a key")
    if by_partition:
        return checked_partition(request.partition, table)
    if not request.key:
        refuse(Reason.EMPTY_KEY, "the key has no bytes")
    return table.partition_of(request.key)


def located(request: app_pb2.LocateRequest, table: Table) -> app_pb2.LocateReply:
    """Return the current owner of a partition or key. Raises PartiError."""
    state = partition_state(table, target_partition(request, table))
    return app_pb2.LocateReply(
        partition=state,
        owner_name=member_name(table, table.owner[state.partition]),
        table_index=table.applied_index,
    )


def checked_partition(partition: int, table: Table) -> PartitionId:
    """Return the partition id. Raises PartiError if it does not exist."""
    if partition >= table.partitions:
        text = f"partition {partition} is not in 0..{table.partitions - 1}"
        refuse(Reason.BAD_PARTITION, text)
    return PartitionId(partition)


def partition_state(table: Table, partition: PartitionId) -> app_pb2.PartitionState:
    """Return one partition's row of the table."""
    return app_pb2.PartitionState(
        partition=partition,
        owner=table.owner[partition],
        epoch=table.epoch[partition],
        # The table's enum and the protobuf enum have the same values.
        phase=int(table.phase[partition]),  # type: ignore[arg-type]
        target=table.target[partition],
        unborn=partition in table.splits.unborn,
    )


def add_lineage(assign: app_pb2.Assign, splits: Splits) -> None:
    """Add the partition's split history to `assign`: partition counts and ancestor epochs."""
    partition = PartitionId(assign.partition)
    *former, assign.partitions = splits.counts_of(partition)
    assign.former_partitions.extend(former)
    for one in splits.ancestors(partition):
        assign.ancestors.add(partition=one.partition, epoch=one.epoch, partitions=one.partitions)


async def whole_table(table: Table) -> app_pb2.TableEvent:
    """Return an event with the state of every partition."""
    event = app_pb2.TableEvent(
        table_index=table.applied_index, partitions=table.partitions, whole=True
    )
    event.former_partitions.extend(table.splits.counts[:-1])
    for member, record in table.members.items():
        event.member_names[member] = record.name
    for start in range(0, event.partitions, SLICE_PARTITIONS):
        if start:
            await asyncio.sleep(0)
        end = min(start + SLICE_PARTITIONS, event.partitions)
        event.changed.extend(partition_state(table, PartitionId(p)) for p in range(start, end))
    return event


def changed_table(table: Table, changed: Iterable[PartitionId]) -> app_pb2.TableEvent:
    """Return an event with the current state of the changed partitions."""
    event = app_pb2.TableEvent(table_index=table.applied_index, partitions=table.partitions)
    event.former_partitions.extend(table.splits.counts[:-1])
    named: set[MemberId] = set()
    for partition in changed:
        event.changed.append(partition_state(table, partition))
        named.add(table.owner[partition])
        named.add(table.target[partition])
    for member in named - {NO_MEMBER}:
        event.member_names[member] = member_name(table, member)
    return event


def member_name(table: Table, member: MemberId) -> str:
    """Return a member's name, or "" for NO_MEMBER and for members that have left."""
    record = table.members.get(member)
    return record.name if record is not None else ""
