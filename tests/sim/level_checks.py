"""What always holds of the cluster's level, while old and new programs come and go."""

from __future__ import annotations

from typing import TYPE_CHECKING

from parti_shard.levels import FIRST_LEVEL
from parti_shard.member.effects import Effects
from parti_shard.member.member import Member

if TYPE_CHECKING:
    from tests.sim.process import Process


class LevelChecks:
    """Looks at every turn of every member."""

    def __init__(self) -> None:
        self._proposed: dict[Process, int] = {}

    def turn_ended(self, process: Process, member: Member, effects: Effects) -> None:
        """Nobody writes above the level, or raises it while somebody says that he cannot follow."""
        level, level_upgrade = member.table.level, member.leadership.level_upgrade
        if level == FIRST_LEVEL and effects.level == FIRST_LEVEL:
            frames = [data for frame in effects.frames.values() for data in frame.session]
            assert all(data[1] == FIRST_LEVEL for data in frames), "a frame above the level"
        until_ms = level_upgrade._proposed_until_ms
        if until_ms != self._proposed.get(process, 0):
            self._proposed[process] = until_ms
            said = {each: level_upgrade._supported.get(each, 0) for each in member.table.members}
            assert min(said.values()) > FIRST_LEVEL, f"raised although somebody cannot: {said}"
