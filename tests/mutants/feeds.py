"""Mutants of feeds: which records may run, and which position is stored."""

from typing import Final

from tests.mutants.mutant import Mutant

_FEEDS: Final = "tests/feeds/test_feeds.py::test_"
_ROUTING: Final = "tests/feeds/test_key_routing.py::test_"
_DATABASE: Final = "tests/feeds/test_database.py::test_"

FEEDS: Final = (
    Mutant(
        "record-after-its-epoch",
        "a record starts because there is a lease, although its epoch is over",
        "parti/_serving/lanes.py",
        "Runners._run_lane",
        "if assignment.ending:",
        "if assignment.released:",
        (_FEEDS + "a_new_lease_does_not_revive_an_old_epoch",),
    ),
    Mutant(
        "position-overtakes",
        "the position passes a record that is not done",
        "parti/feeds/_window.py",
        "Window.finish",
        "while entries and entries[0].done:",
        "while entries:",
        (_FEEDS + "the_position_waits_for_the_first_unfinished_record",),
    ),
    Mutant(
        "no-last-commit",
        "a partition is released before its position is stored",
        "parti/feeds/_reading.py",
        "Reading.close",
        "await self._commits.now(self._claim, timeout_s)",
        "self._commits.soon(self._claim)",
        (_FEEDS + "moves_splits_and_a_failing_broker_lose_and_repeat_nothing",),
    ),
    Mutant(
        "former-owner-takes-position",
        "an epoch that is over takes the position from its successor",
        "parti/feeds/_start.py",
        "_check",
        "if stored.epoch > epoch and not stored.wanted:",
        "if stored.epoch < 0:",
        (_FEEDS + "an_owner_whose_commit_is_refused_stops",),
    ),
    Mutant(
        "records-in-lanes-of-their-own",
        "a record runs beside a direct message of its key",
        "parti/_serving/owned_partition.py",
        "OwnedPartition.lane_name",
        "return None",
        "return 0",
        (_FEEDS + "messages_and_records_of_a_key_never_overlap",),
    ),
    Mutant(
        "key-in-two-partitions",
        "a direct message runs in another partition than the records of its key",
        "parti/feeds/_key_routing.py",
        "refusal",
        "if partition == message.partition:",
        "if partition >= 0:",
        (_ROUTING + "a_message_is_refused_where_the_records_of_its_key_do_not_run",),
    ),
    Mutant(
        "ancestors-position-forgotten",
        "a child neither fences its parent nor continues from its last effect",
        "parti/feeds/_start.py",
        "position_in_database",
        "for one in slots_of(feed, owned):",
        "for one in slots_of(feed, owned)[:1]:",
        (_DATABASE + "children_fence_their_parent_and_continue_from_its_last_effect",),
    ),
    Mutant(
        "crash-not-counted",
        "a record starts after a crash without a committed count, so it can kill workers forever",
        "parti/feeds/_reading.py",
        "Reading._run_counted",
        "self._guard.starting(message.position)",
        "self._guard.stop_isolating()",
        (
            "tests/feeds/test_crashes.py::test_a_record_that_kills_its_workers_becomes_a_dead_letter",
        ),
    ),
)
