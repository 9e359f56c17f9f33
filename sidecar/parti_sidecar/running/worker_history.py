"""Remembers how this member's last worker went away, for the log, the status and the probe.

A worker is *lost* if it goes away without notice while its member is not draining. The latest loss
stays known after the next worker has attached, since restarts can be quicker than the operator.
"""

import logging
from collections.abc import Callable
from typing import Final

from parti_common.logs import event
from parti_common.text.listing import first_of
from parti_proto import admin_pb2
from parti_shard.ids import WorkerId
from parti_shard.owner.departure import Departure
from parti_shard.owner.loading import Loading
from parti_sidecar.running.worker_connection import WorkerConnection

LISTED_MAX: Final = 256  # partitions in the status, and in each field of a log line
CAUSE_CHARS_MAX: Final = 250
WATCHED_MAX: Final = 4  # dropped workers whose connections stay open; older ones' leases must end

_log = logging.getLogger(__name__)


class WorkerHistory:
    """The latest departure and the latest loss of a worker."""

    def __init__(self, wall_unix_ms: Callable[[], int]) -> None:
        self._wall_unix_ms = wall_unix_ms
        self._report = admin_pb2.WorkerHistory()
        self._current: WorkerId | None = None
        self._silent: WorkerConnection | None = None
        self._watched: list[WorkerConnection] = []

    @property
    def is_frozen(self) -> bool:
        """Whether the last worker was dropped for its silence, and has neither woken nor exited."""
        return self._silent is not None and self._silent.is_open

    def report(self) -> admin_pb2.WorkerHistory:
        """Return the history for the status."""
        self._report.frozen = self.is_frozen
        return self._report

    def attached(self, worker: WorkerId, name: str) -> None:
        """Record and log that a worker has attached."""
        self._current, self._silent = worker, None
        self._report.left_unix_ms, self._report.lost = 0, False
        self._report.attached = True
        event(_log, "worker attached", worker=name)

    def left(self, worker: WorkerId, name: str, departure: Departure) -> None:
        """Record and log that a worker is gone."""
        if worker == self._current:
            self._report.left_unix_ms, self._report.lost = self._wall_unix_ms(), departure.is_lost
            self._report.attached = False
        if departure.is_lost:
            self._note_loss("worker left", name, departure.reason, departure.loading)
        else:
            event(_log, "worker left", worker=name, reason=departure.reason)

    def connection_broke(self, name: str, loading: Loading) -> None:
        """Record and log that an HTTP worker broke off a request that may have been a load.

        Such a worker may restart before the sidecar finds it missing, and so never leave.
        """
        self._note_loss("worker broke off a load", name, "a connection to it broke", loading)

    def watch(
        self,
        worker: WorkerId,
        connection: WorkerConnection,
        on_end: Callable[[], None],
        *,
        is_silent: bool,
    ) -> None:
        """Take over a dropped worker's connection, and call `on_end` when the worker closes it."""
        if is_silent and worker == self._current:
            self._silent = connection
        connection.watch(on_end)
        self._watched = [*(each for each in self._watched if each.is_open), connection]
        if len(self._watched) > WATCHED_MAX:
            self._watched.pop(0).close()

    def close(self) -> None:
        """Stop watching the dropped workers."""
        for connection in self._watched:
            connection.close()
        self._watched, self._silent = [], None

    def _note_loss(self, sentence: str, name: str, reason: str, loading: Loading) -> None:
        report = self._report
        report.lost_unix_ms, report.cause = self._wall_unix_ms(), reason[:CAUSE_CHARS_MAX]
        report.loading[:] = sorted(loading.partitions)[:LISTED_MAX]
        steps = {
            "starting": loading.starting,
            "preparing": loading.preparing,
            "in_first_call": loading.first_call,
        }
        listed = {step: _listed(partitions) for step, partitions in steps.items() if partitions}
        event(
            _log, sentence, level=logging.WARNING, error=None, worker=name, reason=reason, **listed
        )


def _listed(partitions: frozenset[int]) -> str:
    return first_of(sorted(partitions), LISTED_MAX, separator=",")
