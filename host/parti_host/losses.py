"""Counts how often the application died during a call, across restarts and moves.

An application that needs long to restart loses its partitions, and the caller repeats the call at
another host. So each loss is saved as a receipt, which the next owner of the partition loads.
Without that, one call would end the applications of all members in turn.
"""

import asyncio
import contextlib
import functools
import logging
from collections.abc import Callable, Sequence

from parti.entities._hosting import Effect, EntityCounts, LoadedEntity, entity_limits
from parti_common.entities.attempts import DEATH_KEPT_S
from parti_common.logs import event
from parti_host import limits
from parti_host.lines import Job

_log = logging.getLogger(__name__)


class Losses:
    """The losses of one worker's calls. `save` commits an effect in the background."""

    def __init__(
        self, save: Callable[[Effect], object], counts: EntityCounts, now_ms: Callable[[], int]
    ) -> None:
        self._save = save
        self._counts = counts
        self._now_ms = now_ms

    def follow(
        self, job: Job, loaded: LoadedEntity, title: str, name: bytes, sharers: Sequence[bytes]
    ) -> None:
        """Give a job the losses of its call's earlier attempts, and record its further ones.

        `name` is the id of the call's receipt. Without one, only this attempt's losses count.
        `sharers` has the ids of the calls that share the job, and a loss is recorded for each.
        """
        saved = loaded.held.receipts.markers
        while name and _receipt_of(name, job.losses + 1) in saved:
            job.losses += 1
        job.on_loss = functools.partial(self._lost, loaded, title, name, sharers)

    def _lost(
        self, loaded: LoadedEntity, title: str, name: bytes, sharers: Sequence[bytes], losses: int
    ) -> None:
        # The last loss is not saved, so that a repeat of the failed call can find a corrected code.
        if (names := {name, *sharers} - {b""}) and losses < limits.LOSSES_MAX:
            until_ms = self._now_ms() + round(DEATH_KEPT_S * 1000)
            rows = [(_receipt_of(each, losses), b"", until_ms) for each in names]
            self._save(
                Effect(loaded, receipts=rows, size_bytes=len(rows) * entity_limits.ROW_BYTES)
            )
        if losses >= limits.LOSSES_MAX:  # an ordinary crash or restart interrupts every call once
            self._counts.crashes += 1
            kind, _, method = title.rpartition(".")
            text, key = "a call may be killing the application", loaded.id[1]
            event(_log, text, level=logging.ERROR, kind=kind, method=method, key=key, deaths=losses)


async def until_losses_saved(loaded: LoadedEntity) -> None:
    """Wait briefly for the commit, which must precede the call's repeat at the next owner."""
    if loaded.unsaved is not None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(loaded.unsaved.outcome(), limits.LOSS_SAVE_S_MAX)


def _receipt_of(name: bytes, losses: int) -> bytes:
    return b"%b%d" % (name, losses)
