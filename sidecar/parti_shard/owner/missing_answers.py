"""Names the answers that a worker owes, or has given wrongly.

Such a mistake breaks no guarantee, but it stops partitions at a member that looks ready. The
sidecar cannot tell a missing answer from slow work, so each text names both causes.
"""

from typing import Final

from parti_shard.ids import Epoch, PartitionId
from parti_shard.messages.context import INCIDENT_KEYS_MAX, Core
from parti_shard.owner.attached_worker import Worker

START_MS: Final = 10_000
REPORT_EVERY_MS: Final = 60_000  # for each text
_SEARCH_EVERY_MS: Final = 1_000
NOT_STARTED: Final = (
    "has not started a partition within 10 s: it is still loading it, or does not send `started`"
)
NOT_RELEASED: Final = (
    "had not released a partition when its handover was cut off: "
    "its work took longer, or it does not send `released`"
)
UNKNOWN_IDS: Final = "has sent results for ids that it was not given, or has answered before"


class MissingAnswers:
    """Reports each kind of missing answer at most once a minute, and keeps the partitions."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._search_at_ms = 0
        self._loading_since_ms: dict[tuple[PartitionId, Epoch], int] = {}  # by partition and epoch
        self._not_started: list[PartitionId] = []
        self._not_released: set[PartitionId] = set()  # those whose latest handover was cut off
        self._quiet_until_ms: dict[str, int] = {}

    def cut_off(self, partition: PartitionId, now_ms: int) -> None:
        """Record a handover that has ended without the worker's answer."""
        self._not_released.add(partition)
        self._report(NOT_RELEASED, [partition], now_ms)

    def released(self, partition: PartitionId) -> None:
        """Record a handover that the worker has answered in time."""
        self._not_released.discard(partition)

    def tick(self, worker: Worker | None, now_ms: int) -> None:
        """Look for partitions that the worker has not started, and for results of unknown ids."""
        if now_ms < self._search_at_ms:
            return
        self._search_at_ms = now_ms + _SEARCH_EVERY_MS
        grants = [(each, worker.held[each].epoch) for each in worker.loading()] if worker else []
        since_ms = {grant: self._loading_since_ms.get(grant, now_ms) for grant in grants}
        self._loading_since_ms = since_ms
        self._not_started = [each[0] for each in grants if now_ms - since_ms[each] >= START_MS]
        if self._not_started:
            self._report(NOT_STARTED, self._not_started, now_ms)
        if worker is not None and worker.sent_unknown_id:
            worker.sent_unknown_id = False
            self._report(UNKNOWN_IDS, [], now_ms)

    def of(self, partition: PartitionId) -> str:
        """Return what the worker has failed to do with a partition; empty if nothing."""
        if partition in self._not_started:
            return NOT_STARTED
        return NOT_RELEASED if partition in self._not_released else ""

    def _report(self, text: str, partitions: list[PartitionId], now_ms: int) -> None:
        if now_ms >= self._quiet_until_ms.get(text, now_ms):
            self._quiet_until_ms[text] = now_ms + REPORT_EVERY_MS
            targets = [(each, b"") for each in partitions[:INCIDENT_KEYS_MAX]]
            self._core.incidents[f"the worker {text}"] = dict.fromkeys(targets)
