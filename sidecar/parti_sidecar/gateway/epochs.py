"""The life of each epoch that the gateway serves, from assignment to release. No I/O or clock.

Invariant: an epoch is released only after the gateway process has confirmed that it has closed all
connections of that epoch. If the confirmation is overdue, the driver kills the process so early
that the server can still save before the router would release the epoch by itself.

A handover reserves only a part of the default save time. The rest follows the DELETE, as far as the
deadlines of the router and of a drain allow. So it takes no time from that hook, from the last
responses or from the moves that follow.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from parti_gateway import control
from parti_gateway.limits import CLOSE_MS
from parti_shard.ids import PartitionId
from parti_shard.messages.batches import WorkerInput
from parti_shard.state_machine.history import Change
from parti_shard.state_machine.table_state import TableState
from parti_sidecar.config.settings import GatewaySettings

EXPIRY_MARGIN_MS: Final = 250  # added to the reserved save time after an owner that did not release
CONFIRM_MS: Final = 500  # the least time for the gateway process to confirm a reset
KILL_MARGIN_MS: Final = 250  # between the save after a kill and the router's own deadline
MOVE_MS: Final = 250  # what a move is expected to take besides its save
LEAVE_MS: Final = 3_000  # what a drain needs after its last move
UNHURRIED_MS: Final = 5_000  # the time to confirm when the router sets no deadline


class Stage(Enum):
    """The stages of an epoch, in order."""

    WAITING = auto()  # until `due_ms`, while the former owner's server may still be saving
    PUTTING = auto()
    SERVING = auto()
    CLOSING = auto()  # the confirmation is overdue at `due_ms`
    SAVING = auto()  # until `due_ms`
    DELETING = auto()
    RELEASING = auto()  # at `due_ms`, after the rest of the default save time
    OVER = auto()


@dataclass(slots=True, eq=False)
class Owned:
    """One epoch of one partition."""

    partition: int
    epoch: int
    stage: Stage = Stage.WAITING
    due_ms: int = 0
    announced_ms: int = 0  # when its move was announced; 0 if it was not
    deadline_ms: int = 0  # the latest release before the router cuts it off; 0 if it does not
    release_ms: int = 0  # the end of a save time that exceeds its reserved part; otherwise 0
    is_revoked: bool = False
    is_cancelled: bool = False


def follows_a_release(table: TableState, partition: PartitionId) -> bool:
    """Return whether the previous owner of the partition's keys, if any, released them itself.

    A move leaves no release in the history: the leader answers the release with the next grant.
    """
    for each in (partition, *(found.partition for found in table.splits.ancestors(partition))):
        grant = Change.GRANTED, table.epoch[partition]
        changes = [(change.change, change.epoch) for change in table.history[each]]
        if grant not in changes:
            return False
        if position := changes.index(grant):
            return changes[position - 1][0] in (Change.REVOKED, Change.RELEASED)
    return table.epoch[partition] == 1


class Epochs:
    """The epochs of one attachment. The driver takes `orders`, `hooks` and `report` after calls."""

    def __init__(self, settings: GatewaySettings) -> None:
        self.owned: dict[tuple[int, int], Owned] = {}
        self.orders: list[control.Order] = []
        self.hooks: list[Owned] = []  # each needs the PUT or DELETE that its stage names
        self.report = WorkerInput()
        self._settings = settings
        self._times = settings.gateway_times
        self._timed: dict[Owned, None] = {}
        self._drained_ms = 0
        self._moves_at_once = 1

    def drain(self, until_ms: int, moves_at_once: int) -> None:
        """Set the time at which this member exits; 0 if it does not."""
        self._drained_ms, self._moves_at_once = until_ms, moves_at_once

    def assign(self, partition: int, epoch: int, now_ms: int, *, was_released: bool) -> None:
        """Begin an epoch; after an expiry, only when the former server has had time to save."""
        owned = self.owned[partition, epoch] = Owned(partition, epoch)
        if was_released:
            self._prepare(owned)
        else:
            wait_ms = self._times.reserved_save_ms + EXPIRY_MARGIN_MS
            self._enter(owned, Stage.WAITING, now_ms + wait_ms)

    def revoke(self, owned: Owned, now_ms: int, within_ms: int | None = None) -> None:
        """Wind an epoch down. `within_ms` is the time until the router cuts it off, if it does."""
        times, owned.is_revoked = self._times, True
        if owned.stage not in (Stage.SERVING, Stage.CLOSING):
            return
        until_ms = now_ms + max(times.finish_ms, 2 * CLOSE_MS)
        overdue_ms, requests_until_ms = until_ms + UNHURRIED_MS, 0
        if within_ms is not None:
            latest_ms = within_ms - times.reserved_save_ms - KILL_MARGIN_MS
            overdue_ms = now_ms + max(latest_ms, min(CONFIRM_MS, within_ms * 3 // 4))
            until_ms = min(until_ms, overdue_ms - CONFIRM_MS)
            owned.deadline_ms = now_ms + within_ms - KILL_MARGIN_MS
            overdue_ms = max(owned.deadline_ms - times.save_ms, until_ms + CONFIRM_MS)
            requests_until_ms = self._requests_until_ms(owned)
        since_ms = owned.announced_ms or now_ms
        self._close(owned, overdue_ms, since_ms, until_ms, requests_until_ms)

    def cancel(self, owned: Owned, now_ms: int) -> None:
        """End an epoch at once, without DELETE: saving now could overwrite a new owner's state."""
        owned.is_cancelled = True
        if owned.stage in (Stage.SERVING, Stage.CLOSING):
            self._close(owned, now_ms + UNHURRIED_MS, 0, 0, 0)
        else:
            self._release(owned)

    def closed(self, notice: control.Closed, now_ms: int) -> None:
        """Continue with an epoch whose connections have all closed."""
        owned = self.owned.get((notice.partition, notice.epoch))
        if owned is None or owned.stage is not Stage.CLOSING:
            return
        saved_ms = notice.used_ms + self._times.reserved_save_ms
        whole_ms = notice.used_ms + self._times.save_ms
        if notice.used_ms and whole_ms > max(saved_ms, now_ms):
            owned.release_ms = min(whole_ms, owned.deadline_ms or whole_ms)
            if self._drained_ms:
                owned.release_ms = max(saved_ms, min(owned.release_ms, self._next_moves_ms()))
        if owned.is_cancelled:
            self._release(owned)
        elif notice.used_ms and now_ms < saved_ms:
            self._enter(owned, Stage.SAVING, saved_ms)
        else:
            self._finish(owned)

    def hook_ended(self, owned: Owned, error: str) -> None:
        """Continue after a PUT or DELETE; `error` is empty if it succeeded."""
        if owned.stage is Stage.OVER:
            return
        if error:
            self.report.errors[owned.partition] = error
        if error or owned.stage is Stage.DELETING:
            self._release_when_saved(owned)
        elif owned.is_revoked:
            self._finish(owned)
        else:
            self._serve(owned)

    def tick(self, now_ms: int) -> bool:
        """End the waits that are over; return whether a confirmation is overdue."""
        due = [owned for owned in self._timed if now_ms >= owned.due_ms]
        for owned in due:
            if owned.stage is Stage.WAITING and owned.is_revoked:
                self._release(owned)  # only now, because the next owner will not wait
            elif owned.stage is Stage.WAITING:
                self._prepare(owned)
            elif owned.stage is Stage.SAVING:
                self._finish(owned)
            if owned.stage is Stage.RELEASING and now_ms >= owned.due_ms:
                self._release(owned)
        return any(owned.stage is Stage.CLOSING for owned in due)

    def _requests_until_ms(self, owned: Owned) -> int:
        """Return until when requests can run without taking time from the save or a drain."""
        if not self._times.extends_requests:
            return 0
        released_ms = owned.deadline_ms
        if self._drained_ms:
            released_ms = min(released_ms, self._next_moves_ms())
        return released_ms - self._times.save_ms - CONFIRM_MS

    def _next_moves_ms(self) -> int:
        """Return when the running moves must end so that all others fit into the drain."""
        rounds = (len(self.owned) - 1) // self._moves_at_once
        round_ms = self._times.reserved_save_ms + MOVE_MS
        return self._drained_ms - LEAVE_MS - rounds * round_ms

    def _enter(self, owned: Owned, stage: Stage, due_ms: int = 0) -> None:
        owned.stage, owned.due_ms = stage, due_ms
        self._timed.pop(owned, None)
        if due_ms:
            self._timed[owned] = None
        if stage in (Stage.PUTTING, Stage.DELETING):
            self.hooks.append(owned)

    def _prepare(self, owned: Owned) -> None:
        if self._settings.gateway_partitions_path:
            self._enter(owned, Stage.PUTTING)
        else:
            self._serve(owned)

    def _serve(self, owned: Owned) -> None:
        self._enter(owned, Stage.SERVING)
        self.orders.append(control.Start(owned.partition, owned.epoch))
        self.report.started.append((owned.partition, owned.epoch))

    def _close(
        self, owned: Owned, overdue_ms: int, since_ms: int, until_ms: int, requests_until_ms: int
    ) -> None:
        self._enter(owned, Stage.CLOSING, overdue_ms)
        times_ms = since_ms, until_ms, requests_until_ms
        self.orders.append(control.Revoke(owned.partition, owned.epoch, *times_ms))

    def _finish(self, owned: Owned) -> None:
        if self._settings.gateway_partitions_path:
            self._enter(owned, Stage.DELETING)
        else:
            self._release_when_saved(owned)

    def _release_when_saved(self, owned: Owned) -> None:
        if owned.release_ms:
            self._enter(owned, Stage.RELEASING, owned.release_ms)
        else:
            self._release(owned)

    def _release(self, owned: Owned) -> None:
        self._enter(owned, Stage.OVER)
        del self.owned[owned.partition, owned.epoch]
        self.report.released.append((owned.partition, owned.epoch))
