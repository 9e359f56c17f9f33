"""Mutants of splits, which would give a key two owners, reorder it or leave it unfenced."""

from typing import Final

from tests.mutants.mutant import Mutant

_TABLE: Final = "tests/parti_shard/state_machine/test_splits.py::test_"
_ORIGIN: Final = "tests/parti_shard/origin/test_dividing.py::test_"
_SDK: Final = "tests/parti/test_split.py::test_"

SPLITS: Final = (
    Mutant(
        "split-unborn-granted",
        "parent and child own the same keys",
        "parti_shard/state_machine/table.py",
        "Table._grant",
        "if partition >= self.partitions or partition in self.splits.unborn:",
        "if partition >= self.partitions:",
        (_TABLE + "an_unborn_partition_is_never_granted",),
    ),
    Mutant(
        "split-fence-too-low",
        "the parent's last owner still passes the fence",
        "parti_shard/state_machine/splits.py",
        "Splits.divide",
        "self.born[child] = epoch",
        "self.born[child] = epoch - 1",
        (_TABLE + "ancestors_keep_the_epochs_of_their_splits",),
    ),
    Mutant(
        "split-taken-back",
        "a snapshot makes a member forget a split",
        "parti_shard/state_machine/table_codec.py",
        "refuse_rollback",
        "if other.splits.counts[: len(mine.splits.counts)] != mine.splits.counts:",
        "if False:",
        (_TABLE + "no_snapshot_takes_a_split_back",),
    ),
    Mutant(
        "split-grandchild-overtakes",
        "a second split lets newer messages pass older ones",
        "parti_shard/origin/dividing.py",
        "Dividing.awaited_by",
        "for count in self._core.table.splits.counts:",
        "for count in self._core.table.splits.counts[-2:]:",
        (_ORIGIN + "grandchildren_wait_too",),
    ),
    Mutant(
        "split-waiting-keys-stay",
        "a key runs in a partition that no longer holds it",
        "parti_shard/origin/origin.py",
        "Origin._send_held",
        "self.ingress.reroute(message)",
        "pass",
        (_ORIGIN + "a_held_back_message_goes_to_its_new_partition",),
    ),
    Mutant(
        "split-lagging-owner",
        "an owner that catches up admits what came after a refused message",
        "parti_shard/owner/intake.py",
        "Intake._refuse_for_now",
        "failure = Failure(Reason.LEASE_EXPIRED, Executed.NO, text, retry_ms)",
        "failure = Failure(Reason.NOT_OWNER, Executed.NO, text, retry_ms)",
        (_ORIGIN + "an_owner_that_lags_behind_the_split_lets_nothing_overtake",),
    ),
    Mutant(
        "split-child-starts-early",
        "one key is in two handlers of the same process",
        "parti/_serving/assignments.py",
        "Ownership.predecessor_of",
        "for ancestor in lineage.ancestors:",
        "for ancestor in ():",
        (_SDK + "a_child_waits_for_its_parent_that_was_cut_off",),
    ),
)
