"""Mutants of the cluster's level, which would crash old versions or block new ones."""

from typing import Final

from tests.mutants.mutant import Mutant

_BYTES: Final = "tests/parti_shard/state_machine/test_levels.py::test_"
_DISKS: Final = "tests/parti_sidecar/storage/test_levels.py::test_"
_DRIVERS: Final = "tests/parti_sidecar/driver/test_levels.py::test_"
_LEVEL_UPGRADE: Final = "tests/parti_shard/leader/test_level_upgrade.py::test_"

LEVELS: Final = (
    Mutant(
        "raised-too-soon",
        "an old version exits as soon as it reads the log, and at every start again",
        "parti_shard/leader/level_upgrade.py",
        "LevelUpgrade._why_not",
        "if self.is_old(member):",
        "if self.is_old(member) and not self._supported:",
        (_LEVEL_UPGRADE + "an_old_version_blocks_the_level_and_restarts_the_wait",),
    ),
    Mutant(
        "next-format-at-level-1",
        "a member of 0.1 cannot read the snapshot",
        "parti_shard/state_machine/table_codec.py",
        "encode_state",
        "_FORMAT_OF_LEVEL_1 - FIRST_LEVEL + state.level,",
        "_FORMAT_OF_LEVEL_1 + state.level,",
        (_BYTES + "at_level_1_every_byte_is_as_version_0_1_writes_it",),
    ),
    Mutant(
        "rule-without-level",
        "members of two versions make different tables of one log",
        "parti_shard/state_machine/table.py",
        "Table._open_session",
        "if self.level >= 2 and command.level < self.level:",
        "if command.level < 2:",
        (_BYTES + "no_session_is_opened_for_a_version_below_the_clusters_level",),
    ),
    Mutant(
        "command-above-level",
        "members that do not know the command exit",
        "parti_shard/state_machine/command_codec.py",
        "encode_batch",
        "if since > level:",
        "if since > level + 1:",
        (_BYTES + "data_of_a_later_level_is_refused_by_the_encoder",),
    ),
    Mutant(
        "silent-disk",
        "an old version opens the disk and crashes without a clear error",
        "parti_sidecar/storage/sqlite.py",
        "SqliteStorage.write",
        "if batch.level > self._identity.level:",
        "if batch.level > self._identity.level + 1:",
        (_DISKS + "the_identity_rises_with_what_is_written_and_never_falls",),
    ),
    Mutant(
        "old-program-joins",
        "a version that is too old is admitted and exits",
        "parti_sidecar/membership/admission.py",
        "Admissions.admit",
        "failure = cannot_follow(applicant.level, member.table.level)",
        "failure = cannot_follow(applicant.level, 1)",
        (_DRIVERS + "a_member_below_the_level_is_refused_with_the_version_to_run",),
    ),
    Mutant(
        "old-program-dialled",
        "an old version follows the leader and exits at the first new entry",
        "parti_sidecar/driver/driver.py",
        "Driver.peer_answered",
        "failure = cannot_follow(level, self._level)",
        "failure = cannot_follow(level, 1)",
        (_DRIVERS + "a_member_below_the_level_is_refused_with_the_version_to_run",),
    ),
    Mutant(
        "newest-level-without-wait",
        "the level rises at once after an upgrade, so no rollback is possible",
        "parti_shard/leader/level_upgrade.py",
        "LevelUpgrade.remaining_wait_ms",
        "if self.next_level <= self._oldest_level:",
        "if self._table.level <= self._oldest_level:",
        (_LEVEL_UPGRADE + "only_the_levels_above_the_oldest_have_a_wait",),
    ),
    Mutant(
        "level-wait-restarts",
        "a cluster that is deployed daily never rises",
        "parti_shard/leader/level_upgrade.py",
        "LevelUpgrade.sync_from_leader",
        "self._able_since_ms = now_ms - able_for_ms",
        "self._able_since_ms = now_ms",
        (_LEVEL_UPGRADE + "a_new_leader_continues_the_wait",),
    ),
)
