"""Mutants of the rules that confine a fatal partition, and that end a silent worker's lease."""

from typing import Final

from tests.mutants.mutant import Mutant

_OWNER: Final = "parti_shard/owner/owner.py"
_SUSPECTS: Final = "parti_shard/owner/suspects.py"
_WORKER: Final = "parti_shard/owner/attached_worker.py"
_SIMULATED: Final = "tests/sim/test_fatal_partitions.py::test_"
_CONFINED: Final = _SIMULATED + "a_fatal_partition_is_confined_and_the_others_are_served"
_TEST: Final = "tests/parti_shard/owner/test_suspects.py::test_"

SUSPECTS: Final = (
    Mutant(
        "death-without-suspects",
        "one partition kills the workers of all members",
        _OWNER,
        "Owner.detach",
        "self.suspects.worker_lost(worker, departure, self.warm.preparing(), now_ms)",
        "pass",
        (_SIMULATED + "workers_die_or_freeze_at_any_step",),
    ),
    Mutant(
        "suspect-goes-to-another-member",
        "a suspect moves when its worker has restarted, and kills the next one",
        "parti_shard/leader/coordinator.py",
        "Coordinator._answer_release",
        "if self._members.keeps_suspect(successor, partition):",
        "if False:",
        (_CONFINED,),
    ),
    Mutant(
        "member-with-suspects-receives",
        "other partitions return to a worker that is about to be killed",
        "parti_shard/placement/eligibility.py",
        "receivers",
        "if found or Standing.UNHEARD in standings.values():",
        "if found := found | {m for m in standings if standings[m] is Standing.LAST_RESORT}:",
        (_SIMULATED + "a_member_with_suspects_serves_everything_only_if_no_other_can",),
    ),
    Mutant(
        "suspects-load-together",
        "no death tells the suspects apart, so all of them stay unserved",
        _OWNER,
        "Owner._assign",
        "if not self.suspects.take_turn(holding, now_ms):",
        "if False:",
        (_TEST + "suspects_start_one_at_a_time_and_a_second_death_clears_the_others",),
    ),
    Mutant(
        "retry-is-no-evidence",
        "a postponed reminder or record kills the workers of all members",
        "parti_shard/owner/evidence.py",
        "Evidence._at_work",
        "elif partition in retrying:",
        "elif False:",
        (_TEST + "a_postponed_retry_confines_its_partition_at_each_death",),
    ),
    Mutant(
        "retry-is-a-first-death",
        "a fatal reminder or record moves on if its worker restarts late",
        _SUSPECTS,
        "Suspects._blame",
        "if len(blamed) == 1 and records[blamed[0]].is_repeated:",
        "if len(blamed) == 1 and records[blamed[0]].deaths > 1:",
        (_TEST + "a_postponed_retry_confines_its_partition_at_each_death",),
    ),
    Mutant(
        "retry-clears-no-other-suspect",
        "innocent partitions stay with a fatal record, so that none is confined",
        _SUSPECTS,
        "Suspects._blame",
        "if (has_hidden_work and not retrying) or not found:",
        "if has_hidden_work or not found:",
        (_TEST + "a_retry_clears_the_suspects_that_were_only_started",),
    ),
    Mutant(
        "silent-worker-gets-whole-leases",
        "a frozen worker's partitions wait for a lease after its drop",
        _WORKER,
        "Worker._take_lease",
        "if 0 < self.dropped_at_ms < live_until_ms:",
        "if False:",
        (_SIMULATED + "partitions_move_when_their_worker_is_killed_or_dropped",),
    ),
    Mutant(
        "sent-lease-is-not-counted",
        "a frozen worker's partitions move while its copy of the lease is live",
        _WORKER,
        "Worker._take_lease",
        "self.lease_sent_ms = max(self.lease_sent_ms, until_ms)",
        "pass",
        (
            "tests/parti_shard/owner/test_unconfirmed.py::test_the_release_waits_for_exactly_the_workers_lease",
        ),
    ),
)
