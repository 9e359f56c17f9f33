"""Mutants that remove one guard each. The simulator must detect them, or it proves nothing.

Each mutant names the disruptions that make its guard necessary, so that a few seeds suffice. There
is none for the rule that a lease counts only once its read index is applied: while a leader answers
nothing before applying an entry of its term, removing that rule alone has no visible effect.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from parti_kv.sessions import Sessions
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import PersistJob
from parti_raft.types import LogIndex
from parti_shard.errors import Executed, Failure
from parti_shard.ids import NO_EPOCH, MemberId, PartitionId, SessionId
from parti_shard.kv.access import KvAccess
from parti_shard.kv.tags import KvReadTag
from parti_shard.leader.coordinator import Coordinator
from parti_shard.leader.leadership import Leadership
from parti_shard.leader.level_upgrade import LevelUpgrade
from parti_shard.leader.tags import OwnTag
from parti_shard.leases import lease
from parti_shard.leases.lease import LeaseKeeper
from parti_shard.leases.own_session import OwnSession
from parti_shard.member.router import Router
from parti_shard.origin import dispatch
from parti_shard.origin.dispatch import Dispatch
from parti_shard.origin.lanes import QUEUED, Lane, Outgoing
from parti_shard.origin.parking import Parking
from parti_shard.owner.departure import Liveness
from parti_shard.owner.gate import Gate
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.owner.owner import Owner
from parti_shard.owner.unconfirmed import UnconfirmedEpochs
from parti_shard.state_machine import table
from parti_shard.state_machine.commands import Grant, Outcome
from parti_shard.state_machine.table_state import Phase
from tests.sim.plan import (
    DROP_SEEDS,
    FAILOVER_SEEDS,
    FREEZE_SEEDS,
    FREEZES,
    LAPSE_SEEDS,
    Plan,
    make_plan,
)
from tests.sim.run import run_plan
from tests.sim.timeline import MS, S
from tests.support.memory_storage import MemoryDisk

SEEDS_TO_CATCH: Final = 100
FOR_EVER_MS: Final = 1 << 50

LOST_LEADERS: Final = ("isolate leader", "split", "pause", "long pause")
RESTARTS: Final = ("kill", "graceful restart", "power cut")
MOVES: Final = ("pin", "intent", "worker replaced", "slow path")
LAPSES: Final = ("lapse",)
FAILOVERS: Final = ("silent worker", "stall leader")
DROPS: Final = ("drain after drop",)


@dataclass(frozen=True)
class Mutant:
    """A removed guard. `patches` holds (owner, attribute, function from original to replacement).

    `seen_by` is a seed that detected it, and is tried first. Other seeds follow, in case the code
    has changed since.
    """

    patches: tuple[tuple[Any, str, Callable[[Any], Any]], ...]
    disruptions: tuple[str, ...]
    seen_by: int = 1
    clock_error_ppm: int | None = None
    store_users: int = 0
    level_after_ms: int | None = None  # if set, members switch between old and new versions

    def is_detected(self) -> bool:
        """Return whether any seed violates an assertion with the guard removed."""
        with self.applied():
            seeds = (self.seen_by, *range(1, 1 + SEEDS_TO_CATCH))
            errors = (run_plan(self.plan(seed)).error for seed in seeds)
            # Another exception, such as a TypeError, would mean that the mutant itself is broken.
            return any(error.startswith(("AssertionError", "NotHealedError")) for error in errors)

    def plan(self, seed: int) -> Plan:
        if self.disruptions == LAPSES:
            return make_plan(LAPSE_SEEDS[seed])
        if self.disruptions == FAILOVERS:
            return make_plan(FAILOVER_SEEDS[seed])
        if self.disruptions == DROPS:
            return make_plan(DROP_SEEDS[seed])
        if self.disruptions[0] in FREEZES:
            return replace(make_plan(FREEZE_SEEDS[seed]), disruptions=self.disruptions)
        plan = replace(
            make_plan(seed),
            disruptions=self.disruptions,
            disruption_every_us=(100 * MS, 1 * S),
            disruption_for_us=15 * S,
            available_for_ms=0,
            store_users=self.store_users,
            level_after_ms=self.level_after_ms,
        )
        if self.clock_error_ppm is not None:
            plan = replace(plan, clock_error_ppm=self.clock_error_ppm)
        return plan

    @contextmanager
    def applied(self) -> Iterator[None]:
        originals = [(owner, name, _get(owner, name)) for owner, name, _ in self.patches]
        try:
            for owner, name, make in self.patches:
                _set(owner, name, make(_get(owner, name)))
            yield
        finally:
            for owner, name, original in originals:
                _set(owner, name, original)


def _get(owner: Any, name: Any) -> Any:
    return owner[name] if isinstance(owner, dict) else getattr(owner, name)


def _set(owner: Any, name: Any, value: Any) -> None:
    if isinstance(owner, dict):
        owner[name] = value
    else:
        setattr(owner, name, value)


# -- leases


def _without_round(original: Callable[..., None]) -> Callable[..., None]:
    """Renewals are answered without asking whether this member still leads."""

    def act(self: Leadership, now_ms: int) -> None:
        original(self, now_ms)
        for context in list(self.keeper._rounds):
            index = self._table.applied_index
            for member, answer in self.keeper.confirmed(context, index, now_ms):
                self._send(member, answer)

    return act


def _without_wait(original: Callable[..., None]) -> Callable[..., None]:
    """A new leader does not count sessions as renewed."""

    def became_leader(
        self: LeaseKeeper, now_ms: int, open_sessions: Mapping[SessionId, MemberId]
    ) -> None:
        original(self, now_ms - 10_000, open_sessions)
        self._ran_at_ms = now_ms  # otherwise those ten seconds would be discounted as a pause

    return became_leader


def _without_lease(original: Callable[..., None]) -> Callable[..., None]:
    """The gate asks for a session, not for its lease."""

    def set_lease(self: Gate, session: SessionId, *_ends: int) -> None:
        original(self, session, FOR_EVER_MS, FOR_EVER_MS)

    return set_lease


# -- ownership


def _unreleased(original: Callable[..., None]) -> Callable[..., None]:
    """The next grant does not wait for the release."""

    def follow(self: Coordinator, partition: PartitionId, now_ms: int) -> None:
        original(self, partition, now_ms)
        if self._table.phase[partition] == Phase.REVOKING:
            held = self._table.session[partition], self._table.epoch[partition]
            self._released[partition] = held

    return follow


def _same_epoch(original: Callable[..., Outcome]) -> Callable[..., Outcome]:
    """A grant does not raise the epoch."""

    def grant(self: table.Table, command: Grant) -> Outcome:
        before = list(self.epoch)
        outcome = original(self, command)
        if before[command.partition] > 1:
            self.epoch[command.partition] = before[command.partition]
        return outcome

    return grant


def _shared_epoch(original: Callable[..., None]) -> Callable[..., None]:
    """What a lost worker held is handed to the next one under the same epoch."""

    def move_to(self: HeldPartition, stage: Stage) -> None:
        if stage is Stage.LOST:
            self.stage, self.accepts = Stage.GRANTED, NO_EPOCH
        else:
            original(self, stage)

    return move_to


# -- messages


def _newest_first(original: Callable[..., Outgoing]) -> Callable[..., Outgoing]:
    """Parked messages leave in the wrong order."""

    def pop(self: Parking, lane: Lane, now_ms: int) -> Outgoing:
        message = lane.parked.pop()
        message.state = QUEUED
        message.parked_ms -= now_ms
        self._uncount(lane, message)
        return message

    return pop


def _sent_again(original: Callable[..., None]) -> Callable[..., None]:
    """Messages that may have run are retried, even if they are not idempotent."""

    def settle_unknown(self: Dispatch, message: Outgoing, failure: object, now_ms: int) -> None:
        message.idempotent = True
        original(self, message, failure, now_ms)

    return settle_unknown


def _reported_not_executed(original: Any) -> Any:
    """A lost message is reported as not executed."""
    return replace(original, executed=Executed.NO)


def _trusts_every_refusal(original: Callable[..., None]) -> Callable[..., None]:
    """A hold never waits for the messages that were sent before the refused one."""

    def hold(self: Dispatch, lane: Lane, item_id: int, failure: Failure, now_ms: int) -> None:
        original(self, lane, item_id, replace(failure, in_order=True), now_ms)

    return hold


def _as_if_exited(original: Any) -> Any:
    return lambda router, worker, now_ms, _departure: original(router, worker, now_ms)


def _waits_unless(is_exempt: Callable[[HeldPartition, Liveness], bool]) -> Callable[..., Any]:
    """An owner takes some of the epochs of a lost worker as if that worker had exited."""

    def patch(original: Callable[..., None]) -> Callable[..., None]:
        def lose_epoch(
            self: Owner, worker: object, holding: HeldPartition, now_ms: int, liveness: Liveness
        ) -> None:
            assumed = Liveness.STOPPED if is_exempt(holding, liveness) else liveness
            original(self, worker, holding, now_ms, assumed)

        return lose_epoch

    return patch


def _only_after_a_loss(original: Callable[..., None]) -> Callable[..., None]:
    """An owner does not wait for the lease of a worker that it cuts off."""

    def await_lease(self: Owner, holding: HeldPartition, worker: object) -> None:
        if worker is not self.current:
            original(self, holding, worker)

    return await_lease


def _trusts_every_worker(original: Callable[..., None]) -> Callable[..., None]:
    """An owner assumes that its worker holds its messages, until the worker refuses one."""

    def attach_worker(self: Router, *arguments: Any, **options: Any) -> None:
        original(self, *arguments, **(options | {"holds_messages": True}))

    return attach_worker


# -- the store


def _read_at_once(_original: Callable[..., None]) -> Callable[..., None]:
    """A read uses the local state without requesting a read index."""

    def ask_read(self: KvAccess, number: int, read: Any) -> None:
        read.asked = True
        self.read_confirmed(KvReadTag(number), LogIndex(0))

    return ask_read


def _never_remembered(_original: Callable[..., None]) -> Callable[..., None]:
    """A session does not keep the answers to its writes."""

    def remember(_self: Sessions, _session: object, _seq: int, _answer: object) -> None:
        """Forget it."""

    return remember


# -- consensus


def _found_unsynced(original: Callable[..., None]) -> Callable[..., None]:
    """A start treats a killed process's unsynced writes as durable."""

    def sync(self: MemoryDisk) -> None:
        if self.blank or self.user is None or self.user._loaded:
            original(self)

    return sync


def _answered_early(original: Callable[..., None]) -> Callable[..., None]:
    """Votes and acknowledgements leave before the write."""

    def submit(self: Replica, job: PersistJob) -> None:
        early = [response for response in job.responses if response.to != self.member]
        job.responses = [response for response in job.responses if response.to == self.member]
        self._out.messages.extend(early)
        original(self, job)

    return submit


def _retry_at_once(original: Callable[..., None]) -> Callable[..., None]:
    """A dropped proposal is decided again within the same `Member.poll`."""

    def not_applied(self: Leadership, tag: OwnTag, failure: Failure) -> None:
        original(self, tag, failure)
        self._attention = True

    return not_applied


# -- levels


def _without_blockers(_original: Callable[..., object]) -> Callable[..., object]:
    """The level rises despite old members."""
    return lambda _upgrade: []


MUTANTS: Final[dict[str, Mutant]] = {
    "clocks beyond the bound": Mutant((), LOST_LEADERS, seen_by=29, clock_error_ppm=60_000),
    "renewals without a read round": Mutant(
        ((Leadership, "act", _without_round),), ("isolate leader", "split"), seen_by=39
    ),
    "a new leader does not wait": Mutant(
        ((LeaseKeeper, "became_leader", _without_wait),), ("isolate leader", "split", "transfer")
    ),
    "a gate without a lease": Mutant(((Gate, "set_lease", _without_lease),), LOST_LEADERS),
    "sessions expire early": Mutant(
        ((lease, "keeper_term_ms", lambda _: lambda ttl_ms: ttl_ms // 2),),
        ("one-way cut", "long pause", "slow path"),
        seen_by=6,
    ),
    "a grant before the release": Mutant(
        ((Coordinator, "_follow", _unreleased),), MOVES, seen_by=39
    ),
    "an epoch is used again": Mutant(
        ((table._HANDLERS, Grant, _same_epoch),),  # type: ignore[arg-type]
        MOVES,
        seen_by=30,
    ),
    "two workers under one epoch": Mutant(
        ((HeldPartition, "move_to", _shared_epoch),), ("worker replaced", "worker crash")
    ),
    "parked messages out of order": Mutant(((Parking, "pop", _newest_first),), MOVES),
    "unknown reported as not executed": Mutant(
        ((dispatch, "_CONNECTION_LOST", _reported_not_executed),),
        ("reset streams", "kill"),
        seen_by=60,
    ),
    "everything is sent again": Mutant(
        ((Dispatch, "settle_unknown", _sent_again),), ("reset streams", "kill"), seen_by=11
    ),
    "a hold ends after any refusal": Mutant(
        ((Dispatch, "hold", _trusts_every_refusal),), LAPSES, seen_by=15
    ),
    "a hold ends whatever the worker does": Mutant(
        ((Router, "attach_worker", _trusts_every_worker),), LAPSES, seen_by=15
    ),
    "a silent worker waits only for the grace": Mutant(
        ((Router, "detach_worker", _as_if_exited),), FAILOVERS, seen_by=0
    ),
    "a move does not wait for a silent worker": Mutant(
        ((UnconfirmedEpochs, "holds_back", lambda _: lambda *_: False),), DROPS, seen_by=0
    ),
    "a drop in a move does not wait": Mutant(
        ((Owner, "_lose_epoch", _waits_unless(lambda held, _: held.stage is Stage.REVOKING)),),
        ("freeze in move",),
    ),
    "a cut-off does not wait": Mutant(
        ((Owner, "_await_lease", _only_after_a_loss),), ("freeze in handover",)
    ),
    "a replacement does not wait": Mutant(
        ((Owner, "_lose_epoch", _waits_unless(lambda _, known: known is Liveness.UNKNOWN)),),
        ("freeze in replacement",),
    ),
    "a restarted sidecar does not wait": Mutant(
        ((OwnSession, "running", lambda _: lambda *_: -FOR_EVER_MS),),
        ("freeze in restart",),
        seen_by=2,
    ),
    "a leader counts its own pause": Mutant(
        ((LeaseKeeper, "discount_pause", lambda _: lambda _keeper, _now_ms: 0),),
        FAILOVERS,
        seen_by=8,
    ),
    "refused proposals repeated at once": Mutant(
        ((Leadership, "not_applied", _retry_at_once),),
        ("transfer", "pin", "worker replaced"),
        seen_by=43,
    ),
    "reads without a read round": Mutant(
        ((KvAccess, "_ask_read", _read_at_once),), ("slow path", "split"), seen_by=24, store_users=3
    ),
    "a retried write counts twice": Mutant(
        ((Sessions, "remember", _never_remembered),),
        ("reset streams", "kill"),
        seen_by=38,
        store_users=3,
    ),
    "a level that some cannot follow": Mutant(
        ((LevelUpgrade, "blockers", _without_blockers),), RESTARTS, level_after_ms=0
    ),
    "a start syncs nothing": Mutant(
        ((MemoryDisk, "sync", _found_unsynced),), ("slow disk", "kill", "power cut")
    ),
    "answers before the write": Mutant(((Replica, "_submit", _answered_early),), ("power cut",)),
}
