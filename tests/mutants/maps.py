"""Mutants of maps: a call sees one state of a map, and no edit or row is lost."""

from typing import Final

from tests.mutants.mutant import Mutant

_READS: Final = "tests/parti/entities/maps/test_reads.py::test_"
_VALUES: Final = "tests/parti/entities/maps/test_values.py::test_"
_VERSIONS: Final = "tests/parti/entities/maps/test_versions.py::test_"
_RUNTIME: Final = "parti/entities/_runtime/maps.py"

MAPS: Final = (
    Mutant(
        "unsaved-map-changes-missed",
        "a turn reads the entries from before the previous turn",
        _RUNTIME,
        "TurnSource.rows",
        "found = {key: unsaved[key].after[key] for key in keys if key in unsaved}",
        "found = {}",
        (_READS + "a_turn_reads_unsaved_changes_without_waiting_for_their_commit",),
    ),
    Mutant(
        "later-map-changes-seen",
        "a shared method sees entries that are newer than its fields",
        _RUNTIME,
        "SharedSource.rows",
        "for change in reversed(self._later(header)):",
        "for change in self._later(header)[:0]:",
        (_READS + "a_shared_method_reads_a_cleared_map_until_its_rows_are_deleted",),
    ),
    Mutant(
        "map-read-without-lease",
        "a shared method returns entries that the next owner has changed",
        _RUNTIME,
        "SharedSource._later",
        "if not self.common.has_lease():",
        "if False:",
        (_READS + "a_shared_method_without_a_lease_returns_nothing_that_it_has_read",),
    ),
    Mutant(
        "unawaited-map-read-accepted",
        "code for a dict takes every key for a known one",
        "parti/entities/_runtime/python/maps.py",
        "_check_awaited",
        "if opened.forget_reads():",
        "if False:",
        (_VALUES + "a_read_without_await_fails_its_call[turn]",),
    ),
    Mutant(
        "replaced-entry-not-noted",
        "old code overwrites an entry's newer field",
        "parti/entities/_runtime/python/maps.py",
        "look_up_replaced",
        "opened.fetch_replaced(maps)",
        "pass",
        (
            _VERSIONS
            + "unknown_fields_follow_their_objects_between_entries_and_fields[replace_unread]",
        ),
    ),
)
