"""The levels of a cluster: what its members may write into the log, to each other and to disk.

Members of two versions run side by side while a cluster is upgraded, and a program that meets an
entry of the log which it cannot read has to end. So the replicated table holds a level. Programs
read everything they know and write only what the cluster's level allows; the leader raises it by
one when every member can follow, and it never falls. At level 1 every byte is as version 0.1
writes it.

Whatever is written begins with its level (where 0.1 has a format version: 1 there), so decoders
know what follows. CONTRIBUTING.md says how to add something.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, Self

import msgspec

FIRST_LEVEL: Final = 1


class Level(msgspec.Struct, frozen=True):
    """The first version that can it, and what came with it, in a line each."""

    version: str
    brings: tuple[str, ...]


LEVELS: Final = {
    1: Level("0.1", ("all that version 0.1 writes",)),
    2: Level(
        "0.2",
        (
            "members say with their sessions which level their program can",
            "a program that cannot follow the cluster's level gets no session",
            "the number of partitions can be multiplied",
        ),
    ),
    3: Level("0.3", ("members may use the formats of version 0.3",)),
}
NEWEST_LEVEL: Final = max(LEVELS)


def program_for(level: int) -> str:
    """Return what a person has to run for this level, as far as this program knows."""
    known = LEVELS.get(level)
    return f"parti {known.version} or later" if known is not None else "the newer parti"


class LeveledEnum(IntEnum):
    """An enum that is written: `NAME = 7, 2` is the number 7, known since level 2; with `7, 2, 3`
    those who do not know it yet are told 3.
    """

    since: int
    before: int | None

    def __new__(cls, value: int, since: int = FIRST_LEVEL, before: int | None = None) -> Self:
        """Make a member."""
        member = int.__new__(cls, value)
        member._value_ = value
        member.since = since
        member.before = before
        return member
