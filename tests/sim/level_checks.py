"""Check the level's invariants while members switch between old and new versions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from parti_shard.levels import FIRST_LEVEL
from parti_shard.member.effects import Effects
from parti_shard.member.member import Member

if TYPE_CHECKING:
    from tests.sim.process import Process


class LevelChecks:
    """Checks the output of every `Member.poll`."""

    def __init__(self) -> None:
        self._proposed: dict[Process, int] = {}

    def poll_ended(self, process: Process, member: Member, effects: Effects) -> None:
        """Check that no frame exceeds the level, and no raise is proposed despite an old member."""
        level, level_upgrade = member.table.level, member.leadership.level_upgrade
        if level == FIRST_LEVEL and effects.level == FIRST_LEVEL:
            frames = [data for frame in effects.frames.values() for data in frame.session]
            assert all(data[1] == FIRST_LEVEL for data in frames), "a frame above the level"
        until_ms = level_upgrade._proposed_until_ms
        if until_ms != self._proposed.get(process, 0):
            self._proposed[process] = until_ms
            levels = {each: level_upgrade._supported.get(each, 0) for each in member.table.members}
            assert min(levels.values()) > FIRST_LEVEL, f"raised despite an old member: {levels}"
