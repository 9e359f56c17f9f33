"""Decode and validate what peers send, before any of it is applied."""

from __future__ import annotations

from parti_raft.codec import MalformedMessageError, decode_message
from parti_raft.types import Message, MessageType
from parti_shard.errors import MalformedFrameError
from parti_shard.ids import MemberId
from parti_shard.kv.access import check_kv_frame
from parti_shard.leader.leadership import check_received
from parti_shard.protocol.member_frames import Frame, KvFrame, Propose, Renew, decode_frame


def checked_message(sender: MemberId, me: MemberId, data: bytes) -> Message:
    """Decode a Raft message and check its sender and recipient. Raises MalformedFrameError."""
    try:
        message = decode_message(data)
    except MalformedMessageError as error:
        raise MalformedFrameError(str(error)) from error
    if message.sender != sender or message.to != me:
        raise MalformedFrameError(
            f"a message {message.sender:016x}->{message.to:016x} came from {sender:016x}"
        )
    # Refuse Raft proposals from peers: their commands would bypass validation.
    if message.type is MessageType.PROP:
        raise MalformedFrameError("members do not forward proposals of Raft")
    return message


def checked_frame(sender: MemberId, data: bytes) -> Frame:
    """Decode a frame and check that `sender` may send it. Raises MalformedFrameError."""
    frame = decode_frame(data)
    if isinstance(frame, Renew | Propose):
        check_received(sender, frame)
    elif isinstance(frame, KvFrame):
        check_kv_frame(frame)
    return frame
