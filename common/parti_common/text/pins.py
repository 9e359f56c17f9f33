"""Describe the outcome of a move, for `parti move` and the live page."""

from parti_proto import admin_pb2


def can_move(reply: admin_pb2.MoveReply) -> bool:
    """Return whether the leader has confirmed that the pin's member can take the partition."""
    return reply.HasField("obstacle") and not reply.obstacle


def move_text(partition: int, member: str | None, reply: admin_pb2.MoveReply) -> str:
    """Return what becomes of a partition that was pinned to `member`, or unpinned with None."""
    if member is None:
        return f"partition {partition} is placed automatically again"
    if can_move(reply):
        return f"partition {partition} moves to {member} and stays there"
    pinned = f"partition {partition} is pinned to {member}"
    if reply.obstacle:
        return f"{pinned}, but {member} {reply.obstacle}; the pin applies once that ends"
    return f"{pinned}; `parti explain {partition}` shows whether it can move there"
