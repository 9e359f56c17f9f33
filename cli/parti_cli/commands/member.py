"""Commands for one member: override its zone and capacity, or prepare it for shutdown."""

import click

from parti_cli import output
from parti_cli.params.members import format_id, resolve
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.options import Settings, admin_options, as_label
from parti_proto import admin_pb2

__all__ = ["member", "prepare_to_stop"]

_PREPARE_WAIT = "20s"


@click.group()
def member() -> None:
    """Override a member's zone, capacity or node."""


@member.command("set")
@click.argument("name", metavar="MEMBER")
@click.option(
    "--zone", callback=as_label, help="Its failure domain; empty restores the member's own."
)
@click.option(
    "--capacity",
    type=Whole(0, 1000),
    help="Its share of partitions; 0 restores the member's own.",
)
@click.option("--node", callback=as_label, help="The machine that it runs on; empty for unknown.")
@admin_options
def set_member(
    settings: Settings, name: str, *, zone: str | None, capacity: int | None, node: str | None
) -> None:
    """Override the zone, capacity or node of MEMBER; an omitted option is left unchanged.

    Overrides take precedence over the member's own settings and survive its restarts.

    JSON: {member_id, name, zone, capacity, set_zone, set_capacity, node}.
    """
    if zone is None and capacity is None and node is None:
        raise click.UsageError("give --zone, --capacity or --node")
    with settings.admin() as admin:
        reply = admin.call(admin.stub.ListMembers, admin_pb2.ListMembersRequest())
        found = resolve(reply.members, name)
        if node and not found.HasField("node"):  # an older leader would ignore it
            raise click.UsageError("--node needs a cluster of level 5; see `parti level`")
        request = admin_pb2.SetMemberRequest(
            member_id=found.member_id,
            zone=found.set_zone if zone is None else zone,
            capacity=found.set_capacity if capacity is None else capacity,
            node=node,
            expected_config_index=reply.config_index,
        )
        admin.call(admin.stub.SetMember, request)
        after = admin.call(admin.stub.ListMembers, admin_pb2.ListMembersRequest())
    _show(settings, resolve(after.members, format_id(found.member_id)))


def _show(settings: Settings, found: admin_pb2.Member) -> None:
    facts = ("zone", "capacity", "set_zone", "set_capacity", "node")
    if settings.as_json:
        document: dict[str, object] = {"member_id": format_id(found.member_id), "name": found.name}
        output.document(document | {fact: getattr(found, fact) for fact in facts})
        return
    where = f" on node {found.node}" if found.node else ""
    output.echo(f"{found.name}{where} has zone {found.zone or '-'} and capacity {found.capacity}")


@click.command("prepare-to-stop")
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(min=0, min_open=True),
    default=_PREPARE_WAIT,
    metavar="TIME",
    show_default=True,
    help="How long to wait for the handover.",
)
@admin_options
def prepare_to_stop(settings: Settings, wait_s: float) -> None:
    """Make the member at --addr hand over its partitions and leadership before shutdown.

    It receives no partitions until it exits, but keeps routing its application's messages. Intended
    for a container's preStop hook. Exits with 1 if --wait expires first; the handover continues.

    JSON: {prepared}.
    """
    with settings.admin(wait_s) as admin:
        admin.call(admin.stub.PrepareToStop, admin_pb2.PrepareToStopRequest())
    if settings.as_json:
        output.document({"prepared": True})
    else:
        output.echo("owns nothing and does not lead")
