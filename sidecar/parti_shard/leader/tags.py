"""The tags under which the replica reports the outcomes of the leader's proposals and reads."""

import msgspec

from parti_shard.ids import MemberId
from parti_shard.leader.voters import VotersTag
from parti_shard.state_machine.commands import Command


class BatchTag(msgspec.Struct, frozen=True):
    """Tags a batch that the coordinator proposed."""

    commands: tuple[Command, ...]


class RemoteTag(msgspec.Struct, frozen=True):
    """Tags a batch that another member forwarded."""

    member: MemberId
    request_id: int


class RoundTag(msgspec.Struct, frozen=True):
    """Tags a read round of the lease keeper."""

    context: bytes


# The tags of the proposals whose outcomes `Leadership` handles.
OwnTag = BatchTag | RemoteTag | VotersTag
