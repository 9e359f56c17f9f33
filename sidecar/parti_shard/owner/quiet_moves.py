"""The owner's part of announced moves: choose a quiet moment to hand each partition over.

An announced partition keeps serving. When none of its calls is older than QUIET_MS, the owner
pauses delivery, so that new messages wait in the intake. If the running calls end within QUIET_MS,
the moment is quiet, and the owner revokes its own epoch. Otherwise delivery resumes, in order, and
the owner tries again later. When the patience is over, the leader revokes the epoch.

None of this affects G1: an owner may release an epoch at any time, and the leader grants a
partition only after a release or an expiry.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import takewhile
from typing import Final

from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.limits import MOVE_MARGIN_MS
from parti_shard.messages.context import Core
from parti_shard.owner.attached_worker import Worker
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.owner.intake import Intake
from parti_shard.state_machine.table_state import OWNED

QUIET_MS: Final = 100
# The time between an abandoned pause and the next, so that most messages are not delayed at all.
RETRY_MS: Final = 400
# How long a closing worker is assumed to wait for its handovers if it does not report a limit.
CLOSING_MS_DEFAULT: Final = 30_000
_NEVER_MS: Final = 1 << 61


class AnnouncedMove:
    """One announced move of an epoch that this member owns."""

    __slots__ = ("epoch", "holding", "paused_ms", "retry_from_ms")

    def __init__(self, holding: HeldPartition) -> None:
        self.holding = holding
        self.epoch = holding.epoch
        self.paused_ms = 0  # when delivery was last paused
        self.retry_from_ms = 0


class QuietMoves:
    """Pauses announced partitions, and calls `revoke(holding, now_ms)` when one is to move.

    `may_begin(holding, target, now_ms)` delays a move, for example until its target is prepared. It
    is polled in every tick and directly before a quiet revoke, but not once the patience is over.
    """

    def __init__(
        self, core: Core, intake: Intake, revoke: Callable[[HeldPartition, int], None]
    ) -> None:
        self._core = core
        self._intake = intake
        self._revoke = revoke
        self.may_begin: Callable[[HeldPartition, MemberId, int], bool] = _at_any_time
        # The partitions in which the worker reports work that is not a message.
        self.busy: frozenset[int] = frozenset()
        # Each announced move is in one of these, until the table shows that its epoch has ended.
        self._waiting: dict[PartitionId, AnnouncedMove] = {}
        self._paused: dict[PartitionId, AnnouncedMove] = {}
        self._revoked: dict[PartitionId, AnnouncedMove] = {}
        self._worker: Worker | None = None
        # (time, id of the last delivery by then) per tick. The first is at least QUIET_MS old.
        # These marks give the age of a call without a timestamp per message.
        self._marks: deque[tuple[int, int]] = deque([(0, 0)])
        # When to stop waiting, so that handovers end before the sidecar or the worker exits.
        self._sidecar_limit_ms = _NEVER_MS
        self._worker_limit_ms = _NEVER_MS

    # -- inputs

    def worker_attached(self, worker: Worker) -> None:
        self._worker, self._worker_limit_ms = worker, _NEVER_MS
        self._marks = deque([(0, 0)])
        self.busy = frozenset()

    def worker_closing(self, within_ms: int, now_ms: int) -> None:
        """Shorten the patience for a worker that exits after `within_ms`; 0 if unknown."""
        within_ms = min(within_ms or CLOSING_MS_DEFAULT, self._core.limits.drain_ms)
        self._worker_limit_ms = min(self._worker_limit_ms, self._last_start_ms(within_ms, now_ms))

    def sidecar_draining(self, now_ms: int) -> None:
        """Shorten the patience, because this process exits `drain_ms` after the first call."""
        limit_ms = self._last_start_ms(self._core.limits.drain_ms, now_ms)
        self._sidecar_limit_ms = min(self._sidecar_limit_ms, limit_ms)

    def sidecar_resumed(self) -> None:
        """Restore the full patience after a cancelled drain."""
        self._sidecar_limit_ms = _NEVER_MS

    def _last_start_ms(self, within_ms: int, now_ms: int) -> int:
        return now_ms + within_ms - self._core.limits.handover_ms - MOVE_MARGIN_MS

    def follow(self, holding: HeldPartition, now_ms: int, *, mine: bool) -> None:
        """Start or end the partition's announced move, as its row in the table requires."""
        table, partition = self._core.table, holding.partition
        move = self._revoked.get(partition)
        if move is not None:
            if mine and move.epoch == holding.epoch:
                return
            del self._revoked[partition]
        move = self._waiting.get(partition) or self._paused.get(partition)
        owned = mine and table.phase[partition] == OWNED
        announced = owned and table.target[partition] != NO_MEMBER
        if move is not None and not (announced and move.epoch == holding.epoch):
            self._core.stats.moves_impatient += mine and not owned
            self._forget(move)
            move = None
        if announced and move is None:
            self._waiting[partition] = AnnouncedMove(holding)
            self._core.note(partition, now_ms, f"move announced, epoch {holding.epoch}")

    def partitions_of(self, delivery_ids: Iterable[int]) -> list[PartitionId]:
        """Return the announced partitions of these deliveries. Call it before they are settled."""
        worker = self._worker
        if worker is None or not (self._waiting or self._paused):
            return []
        items = [worker.delivered.get(delivery_id) for delivery_id in delivery_ids]
        return list({item.partition: None for item in items if item is not None})

    def hand_over_idle(self, partitions: Iterable[PartitionId], now_ms: int) -> None:
        """Revoke those of these announced partitions that have no running call."""
        if not (self._waiting or self._paused):
            return
        for partition in partitions:
            move = self._paused.get(partition)
            if move is None and self._has_room():
                move = self._waiting.get(partition)
            if (
                move is not None
                and not move.holding.running_calls()
                and self._is_free(move, now_ms)
            ):
                self._core.stats.moves_quiet += 1
                self._hand_over(move, now_ms)

    def tick(self, now_ms: int) -> None:
        marks = self._marks
        marks.append((now_ms, self._worker.last_delivery if self._worker is not None else 0))
        while now_ms - marks[1][0] >= QUIET_MS:
            marks.popleft()
        self.advance(now_ms)

    def advance(self, now_ms: int) -> None:
        """Reconsider every announced move. Call it when `may_begin` may have become true."""
        if not (self._waiting or self._paused):
            return
        impatient = now_ms >= min(self._sidecar_limit_ms, self._worker_limit_ms)
        for move in [*self._paused.values(), *self._waiting.values()]:
            serving = move.holding.stage is Stage.STARTED
            if impatient or not serving:
                self._core.stats.moves_impatient += serving
                self._hand_over(move, now_ms)
        self.hand_over_idle([*self._paused, *self._waiting], now_ms)
        for move in list(self._paused.values()):
            if now_ms - move.paused_ms >= QUIET_MS:
                self._abandon(move, now_ms)
        self._pause_some(now_ms)

    # -- outputs

    def paused_for_ms(self, now_ms: int) -> tuple[tuple[PartitionId, int], ...]:
        """Return the partitions that this member revoked itself, and how long each is paused."""
        return tuple((each, now_ms - move.paused_ms) for each, move in self._revoked.items())

    def waits_for(self, partition: PartitionId, now_ms: int) -> str:
        """Return what the partition's announced move waits for, as a phrase; empty if none."""
        if partition in self._revoked:
            return "its worker to release it"
        move = self._waiting.get(partition) or self._paused.get(partition)
        if move is None:
            return ""
        calls = move.holding.running_calls()
        if calls:
            return f"{calls} running {'call' if calls == 1 else 'calls'} to end"
        if partition in self.busy:
            return "work that its worker reports as busy to end"
        if not self._is_free(move, now_ms):
            return "the target to be ready for it"
        return "other moves of this owner to end"

    # -- steps

    def _has_room(self) -> bool:
        """Return whether another move may begin. The leader does not count slow moves."""
        begun = len(self._paused) + len(self._revoked)
        return begun < self._core.table.policy.moves_in_flight_max

    def _is_free(self, move: AnnouncedMove, now_ms: int) -> bool:
        """Return whether nothing but its running calls and the limit delays this move."""
        partition = move.holding.partition
        allowed = self.may_begin(move.holding, self._core.table.target[partition], now_ms)
        return allowed and partition not in self.busy

    def _pause_some(self, now_ms: int) -> None:
        free = [move for move in self._waiting.values() if self._is_free(move, now_ms)]
        slow = self._with_old_calls() if free else set()
        for move in free:
            partition = move.holding.partition
            if self._has_room() and now_ms >= move.retry_from_ms and partition not in slow:
                self._paused[partition] = self._waiting.pop(partition)
                move.paused_ms = now_ms
                move.holding.paused = True

    def _with_old_calls(self) -> set[PartitionId]:
        """Return the partitions with a running call that is older than QUIET_MS."""
        worker, last_old = self._worker, self._marks[0][1]
        if worker is None:
            return set()
        holdings = self._intake.holdings
        old = takewhile(lambda each: each[0] <= last_old, worker.delivered.items())
        return {
            item.partition
            for delivery_id, item in old
            if item.epoch == holdings[item.partition].epoch
            and delivery_id not in holdings[item.partition].interruptible
        }

    def _abandon(self, move: AnnouncedMove, now_ms: int) -> None:
        self._forget(move)
        self._waiting[move.holding.partition] = move
        move.retry_from_ms = now_ms + RETRY_MS
        self._core.stats.pauses_abandoned += 1

    def _hand_over(self, move: AnnouncedMove, now_ms: int) -> None:
        holding = move.holding
        if not holding.paused:
            move.paused_ms = now_ms
        self._revoke(holding, now_ms)
        self._forget(move)
        self._revoked[holding.partition] = move
        self._intake.recheck(holding, now_ms)

    def _forget(self, move: AnnouncedMove) -> None:
        """Remove a waiting or paused move, and resume delivery."""
        holding = move.holding
        self._waiting.pop(holding.partition, None)
        self._paused.pop(holding.partition, None)
        holding.paused = False
        self._intake.make_ready(holding)


def _at_any_time(_holding: HeldPartition, _target: MemberId, _now_ms: int) -> bool:
    return True
