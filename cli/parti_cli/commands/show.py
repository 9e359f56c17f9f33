"""Read-only commands that inspect the cluster."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import click

from parti_cli import output
from parti_cli.connection import AdminConnection
from parti_cli.params.members import format_id, list_members, named
from parti_cli.params.numbers import Whole
from parti_cli.params.options import PARTITION, Settings, admin_options
from parti_common.text.problems import ProblemKind, has_problem, problem_lines, unreported_lines
from parti_proto import admin_pb2, app_pb2

__all__ = ["explain", "members", "partitions", "phase_name", "ping", "plan", "stats"]

_INTENTS = {
    admin_pb2.INTENT_NONE: "",
    admin_pb2.INTENT_CORDON: "cordon",
    admin_pb2.INTENT_DRAIN: "drain",
    admin_pb2.INTENT_REMOVE: "remove",
}


def phase_name(phase: app_pb2.Phase) -> str:
    """Return the phase as `free`, `owned` or `revoking`."""
    return app_pb2.Phase.Name(phase).removeprefix("PHASE_").lower()


@click.command()
@admin_options
def stats(settings: Settings) -> None:
    """Show the cluster at a glance, seen by one member.

    JSON: {cluster_id, incarnation, mode, partitions: {total, owned, free, revoking, unsplit},
    leader, members, ready, problems, member: {member_id, name, version, state, raft_role, term,
    commit_index, applied_index, session, apply_lag, drained, lease_remaining_ms, worker_attached,
    parked_messages, in_flight_messages, tls: {mode, certificate_sha256, trusted_sha256,
    expires_unix_ms, plain_connections, outdated_streams, complaint} or null}}.
    """
    with settings.admin() as admin:
        status = admin.call(admin.stub.GetStatus, admin_pb2.GetStatusRequest())
        all_members = list_members(admin, ask_members=True) if status.partitions else []
    names = {item.member_id: item.name for item in all_members}
    owned = sum(item.partitions_owned for item in all_members)
    if settings.as_json:
        output.document(_stats_json(status, all_members, owned))
        return
    moving, free = status.partitions_revoking, status.partitions_free
    partitions = f"{status.partitions}: {owned} owned, {moving} moving, {free} free"
    if status.partitions_unsplit:
        partitions += f"; {status.partitions_unsplit} still to be split"
    output.fields(
        [
            ("cluster", f"{status.cluster_id or 'none yet'}  ({status.mode})"),
            ("partitions", partitions),
            ("members", f"{len(all_members)}, {sum(item.ready for item in all_members)} ready"),
            ("leader", f"{named(status.leader, names)}  (term {status.term})"),
            ("asked", f"{status.name} {format_id(status.member_id)}, version {status.version}"),
            ("  state", f"{_state(status)}, {status.raft_role}"),
            ("  log", f"{status.commit_index} committed, {status.applied_index} applied"),
            ("  lease", f"{status.lease_remaining_ms} ms left"),
            ("  worker", _worker(status)),
            (
                "  messages",
                f"{status.in_flight_messages} in flight, {status.parked_messages} parked",
            ),
            ("  TLS", _tls(status)),
            *(("problem", text) for text in problem_lines(all_members)),
        ]
    )
    _note_unreported(all_members)
    if not status.cluster_id:
        output.note("This member has no cluster yet: see `parti bootstrap --help`.")


def _note_unreported(all_members: list[admin_pb2.Member]) -> None:
    for text in unreported_lines(all_members):
        output.note(text)


def _state(status: admin_pb2.Status) -> str:
    """Return the member's state, or "no lease" if it is ready but its lease has expired."""
    lapsed = status.state == "ready" and status.lease_remaining_ms <= 0
    return "no lease" if lapsed else status.state


def _worker(status: admin_pb2.Status) -> str:
    state = "attached" if status.worker_attached else "none"
    return f"{state}; {status.database_problem}" if status.database_problem else state


def _tls(status: admin_pb2.Status) -> str:
    """Summarize the member's TLS mode, certificate, trusted CAs and plaintext connections."""
    if not status.HasField("tls"):
        return "no certificate"
    tls = status.tls
    end = datetime.fromtimestamp(tls.expires_unix_ms / 1000, UTC).date()
    text = f"{tls.mode}, certificate {tls.certificate_sha256[:8]} until {end}"
    text += f", trusts {tls.trusted_sha256[:8]}, {tls.plain_connections} plain connections"
    return f"{text}; newer files are unusable: {tls.complaint}" if tls.complaint else text


def _stats_json(
    status: admin_pb2.Status, all_members: list[admin_pb2.Member], owned: int
) -> dict[str, object]:
    copied = (
        "name",
        "version",
        "state",
        "raft_role",
        "term",
        "commit_index",
        "applied_index",
        "apply_lag",
        "drained",
        "session",
        "lease_remaining_ms",
        "worker_attached",
        "parked_messages",
        "in_flight_messages",
    )
    return {
        "cluster_id": status.cluster_id,
        "incarnation": status.incarnation,
        "mode": status.mode,
        "partitions": {
            "total": status.partitions,
            "owned": owned,
            "free": status.partitions_free,
            "revoking": status.partitions_revoking,
            "unsplit": status.partitions_unsplit,
        },
        "leader": _id_or_none(status.leader),
        "members": len(all_members),
        "ready": sum(item.ready for item in all_members),
        "problems": problem_lines(all_members),
        "member": {"member_id": format_id(status.member_id)}
        | {name: getattr(status, name) for name in copied}
        | {"tls": _tls_json(status)},
    }


def _tls_json(status: admin_pb2.Status) -> dict[str, object] | None:
    """Return all fields of the member's TLS status, or None if it has no certificate."""
    if not status.HasField("tls"):
        return None
    return {field.name: getattr(status.tls, field.name) for field in status.tls.DESCRIPTOR.fields}


@click.command()
@admin_options
def members(settings: Settings) -> None:
    """List all members, and below them what is wrong at each.

    JSON: [{member_id, name, address, zone, role, leader, session, intent, draining, ready,
    capacity, partitions_owned, match_index, caught_up, last_heard_ms, version, not_taken,
    trouble, problems: [{kind, text}]}]; not_taken counts the partitions that its application failed
    to accept; trouble is the error for one of them; problems is null if they are unknown.
    """
    with settings.admin() as admin:
        all_members = list_members(admin, ask_members=True)
    if settings.as_json:
        output.document([_member_json(item) for item in all_members])
        return
    columns = ("name", "id", "role", "ready", "owns", "intent", "zone", "heard", "address")
    output.table(columns, [_member_row(item) for item in all_members])
    for item in all_members:
        if item.not_taken:
            reported = f": {item.trouble}" if item.trouble else ""
            text = f"its application failed to accept {item.not_taken} partitions{reported}"
            output.note(f"{item.name}: {text}")
    for text in problem_lines(all_members):
        output.note(text)
    _note_unreported(all_members)


def _member_json(item: admin_pb2.Member) -> dict[str, object]:
    problems = [{"kind": each.kind, "text": each.text} for each in item.health.problems]
    return {
        "member_id": format_id(item.member_id),
        "name": item.name,
        "address": item.address,
        "zone": item.zone,
        "role": item.role,
        "leader": item.leader,
        "session": item.session,
        "intent": _INTENTS[item.intent] or None,
        "draining": item.draining,
        "ready": item.ready,
        "capacity": item.capacity,
        "partitions_owned": item.partitions_owned,
        "match_index": item.match_index,
        "caught_up": item.caught_up,
        "last_heard_ms": item.last_heard_ms if item.last_heard_ms >= 0 else None,
        "version": item.version,
        "not_taken": item.not_taken,
        "trouble": item.trouble or None,
        "problems": problems if item.HasField("health") else None,
    }


def _readiness(item: admin_pb2.Member) -> str:
    # The leader's word on such a member is out of date.
    for kind in (ProblemKind.NO_ANSWER, ProblemKind.NO_LEASE):
        if item.session and has_problem(item, kind):
            return kind.value
    if item.ready:
        return "yes"
    if not item.session:
        return "no session"
    if has_problem(item, ProblemKind.UNHEALTHY):
        return "unhealthy"
    # Only the leader receives worker reports, so other members cannot tell why a member is unready.
    return "no worker" if item.last_heard_ms >= 0 else "unknown"


def _member_row(item: admin_pb2.Member) -> tuple[object, ...]:
    return (
        item.name,
        format_id(item.member_id),
        "leader" if item.leader else item.role,
        _readiness(item),
        item.partitions_owned,
        _INTENTS[item.intent] or ("draining" if item.draining else "-"),
        item.zone or "-",
        f"{item.last_heard_ms} ms" if item.last_heard_ms >= 0 else "-",
        item.address,
    )


@click.command()
@admin_options
def partitions(settings: Settings) -> None:
    """List the owner of each partition.

    JSON: {table_index, partitions: [{partition, owner, owner_name, epoch, phase, target}]}; phase
    is free, owned or revoking; owner and target are null if there is none.
    """
    with settings.admin() as admin:
        reply = admin.call(admin.stub.ListPartitions, admin_pb2.ListPartitionsRequest())
    names = reply.member_names
    if settings.as_json:
        rows = [partition_json(item, names) for item in reply.partitions]
        output.document({"table_index": reply.table_index, "partitions": rows})
        return
    output.table(
        ("partition", "owner", "epoch", "phase", "moves to"),
        [
            (
                item.partition,
                named(item.owner, names),
                item.epoch,
                "awaits split" if item.unborn else phase_name(item.phase),
                named(item.target, names),
            )
            for item in reply.partitions
        ],
    )


def partition_json(item: app_pb2.PartitionState, names: Mapping[int, str]) -> dict[str, object]:
    """Return the JSON form of a partition table row, shared by all commands."""
    return {
        "partition": item.partition,
        "owner": _id_or_none(item.owner),
        "owner_name": names.get(item.owner) if item.owner else None,
        "epoch": item.epoch,
        "phase": phase_name(item.phase),
        "target": _id_or_none(item.target),
    }


@click.command()
@click.argument("partition", type=PARTITION)
@admin_options
def explain(settings: Settings, partition: int) -> None:
    """Show the owner of PARTITION, since when and why it owns it, and the latest changes.

    JSON: {partition, owner, owner_name, epoch, phase, target, since_unix_ms, pinned_to,
    explanation, changes: [{index, at_unix_ms, change, member, epoch, cause}]}.
    """
    request = admin_pb2.ExplainPartitionRequest(partition=partition)
    with settings.admin() as admin:
        reply = admin.call(admin.stub.ExplainPartition, request)
        names = {item.member_id: item.name for item in list_members(admin)}
    if settings.as_json:
        output.document(_explanation_json(reply))
        return
    state = reply.state
    output.fields(
        [
            ("partition", f"{state.partition}  ({phase_name(state.phase)}, epoch {state.epoch})"),
            ("owner", f"{reply.owner_name or named(state.owner, names)}"),
            ("since", _moment(reply.since_unix_ms)),
            ("pinned to", reply.pinned_name or named(reply.pinned_to, names)),
            ("why", reply.explanation),
        ]
    )
    output.echo()
    output.table(
        ("at", "change", "member", "epoch", "cause", "log index"),
        [
            (
                _moment(item.at_unix_ms),
                item.change,
                named(item.member, names),
                item.epoch,
                item.cause,
                item.index,
            )
            for item in reply.changes
        ],
    )


def _explanation_json(reply: admin_pb2.ExplainPartitionReply) -> dict[str, object]:
    changes = [
        {
            "index": item.index,
            "at_unix_ms": item.at_unix_ms,
            "change": item.change,
            "member": _id_or_none(item.member),
            "epoch": item.epoch,
            "cause": item.cause,
        }
        for item in reply.changes
    ]
    return partition_json(reply.state, {reply.state.owner: reply.owner_name}) | {
        "since_unix_ms": reply.since_unix_ms,
        "pinned_to": _id_or_none(reply.pinned_to),
        "explanation": reply.explanation,
        "changes": changes,
    }


@click.command()
@admin_options
def plan(settings: Settings) -> None:
    """Show what placement would do now; changes nothing.

    With `rebalance` off, moves that would only improve placement are listed as waiting.
    JSON: {moves: [{partition, from, from_name, to, to_name, cause}], waiting: [the same],
    explanation}.
    """
    with settings.admin() as admin:
        reply = admin.call(admin.stub.Plan, admin_pb2.PlanRequest())
    names = reply.member_names
    if settings.as_json:
        moves, waiting = (
            [_planned_json(move, names) for move in rows] for rows in (reply.moves, reply.waiting)
        )
        output.document({"moves": moves, "waiting": waiting, "explanation": reply.explanation})
        return
    output.echo(reply.explanation or f"{len(reply.moves)} moves")
    rows = [(move, move.cause) for move in reply.moves]
    rows += [(move, f"{move.cause}, waits") for move in reply.waiting]
    if rows:
        output.table(
            ("partition", "from", "to", "cause"),
            [
                (
                    move.partition,
                    named(move.from_member, names),
                    named(move.to_member, names),
                    cause,
                )
                for move, cause in rows
            ],
        )


def _planned_json(move: admin_pb2.PlannedMove, names: Mapping[int, str]) -> dict[str, Any]:
    return {
        "partition": move.partition,
        "from": _id_or_none(move.from_member),
        "from_name": names.get(move.from_member) if move.from_member else None,
        "to": _id_or_none(move.to_member),
        "to_name": names.get(move.to_member) if move.to_member else None,
        "cause": move.cause,
    }


@click.command()
@click.argument("partition", type=PARTITION, required=False)
@click.option("--partition", "as_option", type=PARTITION, help="The same as PARTITION.")
@click.option("-c", "--count", type=Whole(min=1), default=1, show_default=True)
@admin_options
def ping(settings: Settings, partition: int | None, as_option: int | None, count: int) -> None:
    """Send an empty message to the owner of PARTITION and time it.

    JSON, one line each: {partition, owner, owner_name, epoch, hops, microseconds}.
    """
    given = [one for one in (partition, as_option) if one is not None]
    if len(given) != 1:
        raise click.UsageError("give either PARTITION or --partition")
    with settings.admin() as admin:
        for _ in range(count):
            _ping_once(settings, admin, given[0])


def _ping_once(settings: Settings, admin: AdminConnection, partition: int) -> None:
    reply = admin.call(admin.stub.Ping, admin_pb2.PingRequest(partition=partition))
    if settings.as_json:
        output.line(
            {
                "partition": partition,
                "owner": _id_or_none(reply.owner),
                "owner_name": reply.owner_name,
                "epoch": reply.epoch,
                "hops": reply.hops,
                "microseconds": reply.microseconds,
            }
        )
        return
    way = "here" if reply.hops == 0 else f"{reply.hops} hop away"
    output.echo(
        f"partition {partition}: {reply.owner_name} answered in {reply.microseconds / 1000:.2f} ms "
        f"(epoch {reply.epoch}, {way})"
    )


def _id_or_none(member_id: int) -> str | None:
    return format_id(member_id) if member_id else None


def _moment(unix_ms: int) -> str:
    if not unix_ms:
        return "-"
    return datetime.fromtimestamp(unix_ms / 1000, UTC).isoformat(" ", "milliseconds")
