"""`parti level`: show or raise the level, which decides the formats that members may write."""

import click

from parti_cli import output
from parti_cli.params.members import format_id
from parti_cli.params.options import Settings, admin_options
from parti_proto import admin_pb2

__all__ = ["level"]

_MS_OF = (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000))


@click.command()
@click.argument("order", type=click.Choice(["raise"]), required=False)
@admin_options
def level(settings: Settings, order: str | None) -> None:
    """Show the cluster's level, the next level, and the members that block it.

    The level decides which formats members write, and so which versions can run. It rises
    automatically once all members have supported the next level for `level_after_ms`. A rollback to
    the previous version is possible only until then. `parti level raise` skips the delay; it fails
    if a member does not support the level.

    JSON: {level, next_level, brings, raised_in_ms, held_by: [{member_id, name, why}]};
    with `raise`: {level}.
    """
    with settings.admin() as admin:
        if order is None:
            _show(settings, admin.call(admin.stub.GetLevel, admin_pb2.GetLevelRequest()))
            return
        reply = admin.call(admin.stub.RaiseLevel, admin_pb2.RaiseLevelRequest())
    if settings.as_json:
        output.document({"level": reply.level})
    else:
        output.echo(f"the cluster is at level {reply.level}")


def _show(settings: Settings, found: admin_pb2.GetLevelReply) -> None:
    if settings.as_json:
        output.document(_level_json(found))
        return
    output.fields([("level", found.level), ("next", _next_text(found))])
    for line in found.brings:
        output.echo(f"       {line}")
    if found.held_by:
        output.table(("held by", "why"), [(each.name, each.why) for each in found.held_by])


def _level_json(found: admin_pb2.GetLevelReply) -> dict[str, object]:
    held_by = [
        {"member_id": format_id(each.member_id), "name": each.name, "why": each.why}
        for each in found.held_by
    ]
    return {
        "level": found.level,
        "next_level": found.next_level or None,
        "brings": list(found.brings),
        "raised_in_ms": found.raised_in_ms if found.next_level and not held_by else None,
        "held_by": held_by,
    }


def _next_text(found: admin_pb2.GetLevelReply) -> str:
    if not found.next_level:
        return "none known to the leader's version"
    if found.held_by:
        return f"{found.next_level}, held back"
    return f"{found.next_level}, {_delay_text(found.raised_in_ms)}"


def _delay_text(wait_ms: int) -> str:
    """Format a delay with its two largest units, such as "in 2 h 5 min"."""
    parts = []
    for unit, unit_ms in _MS_OF:
        count, wait_ms = divmod(wait_ms, unit_ms)
        if count:
            parts.append(f"{count} {unit}")
    return f"in {' '.join(parts[:2])}" if parts else "now"
