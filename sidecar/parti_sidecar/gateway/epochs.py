"""The life of each epoch that the gateway serves, from assignment to release. No I/O or clock.

Invariant: an epoch is released only after the gateway process has confirmed that it has closed all
connections of that epoch. If the confirmation is overdue, the driver kills the process so early
that the server can still save before the router would release the epoch by itself.
"""

from __future__ import annotations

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

EXPIRY_MARGIN_MS: Final = 250  # added to `save_ms` after an owner that did not release
CONFIRM_MS: Final = 500  # the least time for the gateway process to confirm a reset
KILL_MARGIN_MS: Final = 250  # between the save after a kill and the router's own deadline
UNHURRIED_MS: Final = 5_000  # the time to confirm when the router sets no deadline


class Stage(Enum):
    """The stages of an epoch, in order."""

    WAITING = auto()  # until `due_ms`, while the former owner's server may still be saving
    PUTTING = auto()
    SERVING = auto()
    CLOSING = auto()  # the confirmation is overdue at `due_ms`
    SAVING = auto()  # until `due_ms`
    DELETING = auto()
    OVER = auto()


@dataclass(slots=True, eq=False)
class Owned:
    """One epoch of one partition."""

    partition: int
    epoch: int
    stage: Stage = Stage.WAITING
    due_ms: int = 0
    announced_ms: int = 0  # when its move was announced; 0 if it was not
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
        self._timed: dict[Owned, None] = {}

    def assign(self, partition: int, epoch: int, now_ms: int, *, was_released: bool) -> None:
        """Begin an epoch; after an expiry, only when the former server has had time to save."""
        owned = self.owned[partition, epoch] = Owned(partition, epoch)
        if was_released:
            self._prepare(owned)
        else:
            wait_ms = self._settings.gateway_save_ms + EXPIRY_MARGIN_MS
            self._enter(owned, Stage.WAITING, now_ms + wait_ms)

    def revoke(self, owned: Owned, now_ms: int, within_ms: int | None = None) -> None:
        """Wind an epoch down. `within_ms` is the time until the router cuts it off, if it does."""
        settings, owned.is_revoked = self._settings, True
        if owned.stage not in (Stage.SERVING, Stage.CLOSING):
            return
        until_ms = now_ms + max(settings.gateway_finish_ms, 2 * CLOSE_MS)
        overdue_ms = until_ms + UNHURRIED_MS
        if within_ms is not None:
            latest_ms = within_ms - settings.gateway_save_ms - KILL_MARGIN_MS
            overdue_ms = now_ms + max(latest_ms, min(CONFIRM_MS, within_ms * 3 // 4))
            until_ms = min(until_ms, overdue_ms - CONFIRM_MS)
        self._close(owned, owned.announced_ms or now_ms, until_ms, overdue_ms)

    def cancel(self, owned: Owned, now_ms: int) -> None:
        """End an epoch at once, without DELETE: saving now could overwrite a new owner's state."""
        owned.is_cancelled = True
        if owned.stage in (Stage.SERVING, Stage.CLOSING):
            self._close(owned, 0, 0, now_ms + UNHURRIED_MS)
        else:
            self._release(owned)

    def closed(self, notice: control.Closed, now_ms: int) -> None:
        """Continue with an epoch whose connections have all closed."""
        owned = self.owned.get((notice.partition, notice.epoch))
        if owned is None or owned.stage is not Stage.CLOSING:
            return
        saved_ms = notice.used_ms + self._settings.gateway_save_ms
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
            self._release(owned)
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
        return any(owned.stage is Stage.CLOSING for owned in due)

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

    def _close(self, owned: Owned, since_ms: int, until_ms: int, overdue_ms: int) -> None:
        self._enter(owned, Stage.CLOSING, overdue_ms)
        self.orders.append(control.Revoke(owned.partition, owned.epoch, since_ms, until_ms))

    def _finish(self, owned: Owned) -> None:
        if self._settings.gateway_partitions_path:
            self._enter(owned, Stage.DELETING)
        else:
            self._release(owned)

    def _release(self, owned: Owned) -> None:
        self._enter(owned, Stage.OVER)
        del self.owned[owned.partition, owned.epoch]
        self.report.released.append((owned.partition, owned.epoch))
