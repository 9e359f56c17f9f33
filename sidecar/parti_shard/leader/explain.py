"""The text of `parti explain`: which member owns a partition, and why."""

from collections.abc import Mapping
from types import MappingProxyType

from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.leader.coordinator import Coordinator
from parti_shard.placement.eligibility import Standing
from parti_shard.state_machine.commands import Announce, Grant, Release, Revoke
from parti_shard.state_machine.table import Phase, Table

WITHOUT_LEADER = "The leader cannot be reached; this answer comes from the queried member's table."
_COMMANDS: dict[type, str] = {
    Grant: "A grant",
    Revoke: "A revoke",
    Release: "A release",
    Announce: "An announcement",
}


def explain(
    table: Table,
    coordinator: Coordinator,
    partition: PartitionId,
    errors: Mapping[MemberId, str] = MappingProxyType({}),
) -> str:
    """Return sentences on the partition's state, its cause, and what blocks a change.

    `errors` holds the error of each member whose worker failed to start the partition.
    """
    parent = table.splits.unborn.get(partition)
    if parent is not None:
        waits = f"Partition {partition} begins when partition {parent} is split."
        return f"{waits} {explain(table, coordinator, parent)}"
    sentences = [_state(table, partition)]
    if partition in table.announced:
        target, cause = _name(table, table.target[partition]), table.announced[partition]
        sentences.append(f"Its move to {target} is announced ({cause.label}).")
    if table.phase[partition] == Phase.FREE:
        sentences.extend(_why_unowned(table, coordinator))
    pinned = table.pins.get(partition, NO_MEMBER)
    if pinned:
        sentences.append(f"It is pinned to {_name(table, pinned)}.")
        judged = coordinator.standing(pinned)
        if table.owner[partition] != pinned and judged is not None:
            sentences.append(f"{_name(table, pinned)} {judged[1]}.")
    if name := table.waiting_pins.get(partition):
        sentences.append(f"It is pinned to {name}, and no member has that name now.")
    if partition in table.former:
        sentences.append(f"Its former owner is {_name(table, table.former[partition])}.")
    sentences.extend(f"{_name(table, m)} {why}." for m, why in coordinator.flapping().items())
    sentences.extend(_worker_failures(table, coordinator, partition, errors))
    command = coordinator.under_way(partition)
    if command is not None:
        sentences.append(f"{_COMMANDS[type(command)]} is on its way through the log.")
    return " ".join(dict.fromkeys(sentences))


def explain_wait(coordinator: Coordinator, partition: PartitionId, reason: str, now_ms: int) -> str:
    """Return the sentence on what an announced move waits for; `reason` comes from its owner."""
    left_s = coordinator.announcements.patience_left_ms(partition, now_ms) / 1000
    return f"It waits for {reason or 'a quiet moment'}; the patience ends in {left_s:.1f} s."


def _state(table: Table, partition: PartitionId) -> str:
    epoch, owner = table.epoch[partition], _name(table, table.owner[partition])
    history = table.history[partition]
    if not history:
        return f"Partition {partition} never had an owner."
    last = history[-1]
    since = f"since log index {last.at_index} ({last.cause.label})"
    if table.phase[partition] == Phase.FREE:
        before = _name(table, last.member)
        return f"Nobody owns partition {partition} {since}; {before} had it under epoch {epoch}."
    if table.phase[partition] == Phase.OWNED:
        return f"{owner} owns partition {partition} under epoch {epoch} {since}."
    target = table.target[partition]
    goes = f"is to hand it over to {_name(table, target)}" if target else "is to let it go"
    if target == table.owner[partition]:
        goes = "is to let it go and take it again"
    return f"{owner} owns partition {partition} under epoch {epoch} and {goes} {since}."


def _why_unowned(table: Table, coordinator: Coordinator) -> list[str]:
    if not coordinator.leading:
        return ["Ask the leader why: this member does not lead."]
    lines = []
    for member in sorted(table.members):
        judged = coordinator.standing(member)
        if judged is not None and judged[0] is not Standing.RECEIVES:
            lines.append(f"{_name(table, member)} {judged[1]}.")
    return lines


def _worker_failures(
    table: Table, coordinator: Coordinator, partition: PartitionId, errors: Mapping[MemberId, str]
) -> list[str]:
    lines = []
    for member in coordinator.not_taken_by(partition):
        error = errors.get(member, "")
        text = f"The application of {_name(table, member)} could not take it"
        lines.append(f"{text}: {error.rstrip('.')}." if error else f"{text}.")
    if partition in coordinator.failing_everywhere.partitions:
        lines.append("No application can start it; it is retried on each member in rotation.")
    return lines


def _name(table: Table, member: MemberId) -> str:
    record = table.members.get(member)
    return record.name if record else f"member {member:#x}"
