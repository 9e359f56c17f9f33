"""What a member announces about itself."""

import msgspec

from parti_shard.levels import NEWEST_LEVEL


class Profile(msgspec.Struct, frozen=True):
    """The attributes that a member announces when it opens a session."""

    name: str
    address: str
    zone: str = ""
    capacity: int = 1
    router_only: bool = False
    version: str = ""
    level: int = NEWEST_LEVEL  # The newest format level that this version supports.
