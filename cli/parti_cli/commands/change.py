"""Commands that change member intents, partition placement and leadership.

`drain` and `remove` wait for the change to complete. If --wait-timeout expires first, the intent
stays set and the cluster keeps working on it.
"""

import time
from collections.abc import Callable

import click

from parti_cli import output
from parti_cli.connection import AdminConnection
from parti_cli.errors import CannotConnectError, CliError
from parti_cli.params.members import find_member, format_id, list_members, named
from parti_cli.params.numbers import Seconds
from parti_cli.params.options import PARTITION, Settings, admin_options
from parti_cli.progress import countdown
from parti_common.text.pins import move_text
from parti_proto import admin_pb2

__all__ = ["cordon", "drain", "move", "remove", "transfer_leader", "uncordon"]

_POLL_S = 0.2
_WAIT_TIMEOUT_S = 120.0
_AUTOMATIC = "auto"
_force_option = click.option(
    "--force", is_flag=True, help="Even if no other member can serve; all calls then fail."
)


def wait_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add --no-wait and --wait-timeout."""
    no_wait = click.option(
        "--no-wait", is_flag=True, help="Request the change; do not wait for it."
    )
    limit = click.option(
        "--wait-timeout",
        "wait_timeout_s",
        type=Seconds(min=0, min_open=True),
        default=_WAIT_TIMEOUT_S,
        show_default=True,
        metavar="SECONDS",
        help="How long to wait for the change.",
    )
    return no_wait(limit(command))


@click.command()
@click.argument("member")
@_force_option
@wait_options
@admin_options
def drain(
    settings: Settings, member: str, *, force: bool, no_wait: bool, wait_timeout_s: float
) -> None:
    """Hand over all partitions of MEMBER and wait until it owns none.

    It receives none until `parti uncordon MEMBER`. The last member that can serve partitions
    needs --force.

    JSON: {member_id, name, intent, partitions_owned}.
    """
    with settings.admin() as admin:
        found = find_member(admin, member)
        _set_intent(admin, found, admin_pb2.INTENT_DRAIN, force=force)
        owned = found.partitions_owned
        if not no_wait:
            _wait_until_empty(admin, found, wait_timeout_s)
            owned = 0
    text = "was asked to hand over its partitions" if no_wait else "owns no partitions"
    _report(settings, found, "drain", text, partitions_owned=owned)


@click.command()
@click.argument("member")
@_force_option
@wait_options
@admin_options
def remove(
    settings: Settings, member: str, *, force: bool, no_wait: bool, wait_timeout_s: float
) -> None:
    """Drain MEMBER, remove it from the cluster and wait until it is gone.

    A dead member can be removed too. A running sidecar exits once it is removed; if that is the
    sidecar at --addr, its exit counts as success.

    JSON: {member_id, name, intent}.
    """
    text = "was asked to leave"
    with settings.admin() as admin:
        found = find_member(admin, member)
        asked_id = admin.call(admin.stub.GetStatus, admin_pb2.GetStatusRequest()).member_id
        _set_intent(admin, found, admin_pb2.INTENT_REMOVE, force=force)
        if not no_wait:
            text = _wait_until_left(admin, found, asked_id, wait_timeout_s)
    _report(settings, found, "remove", text)


@click.command()
@click.argument("member")
@admin_options
def cordon(settings: Settings, member: str) -> None:
    """Give MEMBER no more partitions; it keeps those it owns.

    JSON: {member_id, name, intent}.
    """
    with settings.admin() as admin:
        found = find_member(admin, member)
        _set_intent(admin, found, admin_pb2.INTENT_CORDON)
    _report(settings, found, "cordon", "gets no more partitions")


@click.command()
@click.argument("member")
@admin_options
def uncordon(settings: Settings, member: str) -> None:
    """Let MEMBER own partitions again after a drain or cordon.

    JSON: {member_id, name, intent}.
    """
    with settings.admin() as admin:
        found = find_member(admin, member)
        _set_intent(admin, found, admin_pb2.INTENT_NONE)
    _report(settings, found, None, "may own partitions again")


@click.command()
@click.argument("partition", type=PARTITION)
@click.argument("target", metavar="MEMBER|auto")
@admin_options
def move(settings: Settings, partition: int, target: str) -> None:
    """Move PARTITION to a member and keep it there, or return it to placement with `auto`.

    The command does not wait for the move: see `parti explain PARTITION`. If the member cannot
    take the partition now, the command says why, and the pin applies once it can.

    JSON: {partition, pinned_to, pinned_to_name, obstacle}; obstacle is that reason, an empty string
    if there is none, and null if it is unknown or the pin was removed.
    """
    with settings.admin() as admin:
        found = None if target == _AUTOMATIC else find_member(admin, target)
        member_id = found.member_id if found is not None else 0
        request = admin_pb2.MoveRequest(partition=partition, to_member=member_id)
        reply = admin.call(admin.stub.Move, request)
    name = found.name if found is not None else None
    if settings.as_json:
        output.document(
            {
                "partition": partition,
                "pinned_to": format_id(found.member_id) if found is not None else None,
                "pinned_to_name": name,
                "obstacle": reply.obstacle if reply.HasField("obstacle") else None,
            }
        )
    else:
        output.echo(move_text(partition, name, reply))


@click.command("transfer-leader")
@click.argument("member", required=False)
@admin_options
def transfer_leader(settings: Settings, member: str | None) -> None:
    """Hand Raft leadership to MEMBER, or to the most suitable voter.

    JSON: {leader, leader_name}.
    """
    with settings.admin() as admin:
        target = find_member(admin, member).member_id if member else 0
        request = admin_pb2.TransferLeaderRequest(to_member=target)
        leader = admin.call(admin.stub.TransferLeader, request).leader
        names = {item.member_id: item.name for item in list_members(admin)}
    if settings.as_json:
        output.document({"leader": format_id(leader), "leader_name": names.get(leader)})
    else:
        output.echo(f"{named(leader, names)} is the leader")


def _set_intent(
    admin: AdminConnection,
    found: admin_pb2.Member,
    intent: admin_pb2.Intent,
    *,
    force: bool = False,
) -> None:
    request = admin_pb2.SetIntentRequest(member_id=found.member_id, intent=intent, force=force)
    admin.call(admin.stub.SetIntent, request)


def _report(
    settings: Settings, found: admin_pb2.Member, intent: str | None, text: str, **others: object
) -> None:
    if settings.as_json:
        member_id = format_id(found.member_id)
        output.document({"member_id": member_id, "name": found.name, "intent": intent, **others})
    else:
        output.echo(f"{found.name} {text}")


def _wait_until_empty(admin: AdminConnection, found: admin_pb2.Member, timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    with countdown() as show:
        while True:
            now = _current(admin, found)
            left = now.partitions_owned if now is not None else 0
            show(f"{found.name} owns {left} partitions", left)
            if left == 0:
                return
            sleep_until(deadline, f"{found.name} still owns {left} partitions")


def _wait_until_left(
    admin: AdminConnection, found: admin_pb2.Member, asked_id: int, timeout_s: float
) -> str:
    """Wait for the removal and return a description of the outcome.

    A removed sidecar exits, so it cannot confirm its own removal.
    """
    try:
        _wait_until_gone(admin, found, timeout_s)
    except CannotConnectError:
        if found.member_id != asked_id:
            raise
        return (
            "accepted its removal and exited; confirm with `parti members --addr` at another member"
        )
    return "has left the cluster"


def _wait_until_gone(admin: AdminConnection, found: admin_pb2.Member, timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    with countdown() as show:
        while (now := _current(admin, found)) is not None:
            show(f"{found.name} owns {now.partitions_owned} partitions", now.partitions_owned)
            sleep_until(deadline, f"{found.name} is still a member")


def sleep_until(deadline: float, state: str) -> None:
    """Sleep for one poll interval, or raise CliError with `state` if the deadline has passed."""
    if time.monotonic() >= deadline:
        raise CliError(
            f"timed out: {state}",
            hint="The cluster keeps working on it; `parti members` shows the progress and "
            "`parti plan` shows what blocks it.",
        )
    time.sleep(_POLL_S)


def _current(admin: AdminConnection, found: admin_pb2.Member) -> admin_pb2.Member | None:
    same = (item for item in list_members(admin) if item.member_id == found.member_id)
    return next(same, None)
