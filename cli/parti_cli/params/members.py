"""Resolve the MEMBER argument: a name, an id, or an id prefix."""

from collections.abc import Mapping, Sequence

from parti_cli.connection import AdminConnection
from parti_cli.errors import CliError
from parti_proto import admin_pb2

__all__ = ["find_member", "format_id", "list_members", "named", "resolve"]


def format_id(member_id: int) -> str:
    """Format a member id as 16 hex digits."""
    return f"{member_id:016x}"


def named(member_id: int, names: Mapping[int, str]) -> str:
    """Return the member's name, its id if the name is unknown, or "-" for no member."""
    if not member_id:
        return "-"
    return names.get(member_id) or format_id(member_id)


def list_members(admin: AdminConnection, *, ask_members: bool = False) -> list[admin_pb2.Member]:
    """Return all members. With `ask_members` each is queried, so a lost worker shows
    immediately.
    """
    request = admin_pb2.ListMembersRequest(ask_members=ask_members)
    reply = admin.call(admin.stub.ListMembers, request)
    return list(reply.members)


def find_member(admin: AdminConnection, text: str) -> admin_pb2.Member:
    """Return the member that `text` identifies. Raises CliError unless exactly one matches."""
    return resolve(list_members(admin), text)


def resolve(members: Sequence[admin_pb2.Member], text: str) -> admin_pb2.Member:
    """Return the member whose name, full id or id prefix is `text`, tried in that order."""
    wanted = text.lower().removeprefix("0x")
    attempts = (
        [member for member in members if member.name == text],
        [member for member in members if text == str(member.member_id)],
        [member for member in members if wanted == format_id(member.member_id)],
        [member for member in members if format_id(member.member_id).startswith(wanted)],
    )
    found = next((attempt for attempt in attempts if attempt and wanted), [])
    if len(found) == 1:
        return found[0]
    listing = ", ".join(f"{item.name} ({format_id(item.member_id)})" for item in found or members)
    if found:
        raise CliError(f"{text!r} matches several members: {listing}", hint="Give the id.")
    raise CliError(f"no member is called {text!r}", hint=f"Members: {listing or 'none'}.")
