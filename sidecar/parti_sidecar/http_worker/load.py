"""Measure an HTTP worker's load per partition: time in requests, and the header `Parti-Cost`."""

import logging
import math
from collections import defaultdict

from parti_common.logs import event
from parti_shard.messages.batches import WorkerLoad
from parti_shard.owner.reported_load import AMOUNT_MAX
from parti_sidecar.http_worker.calls import POST, Call

REPORT_EVERY_MS = 1_000

_log = logging.getLogger(__name__)


class RequestLoad:
    """Accumulates the load of one attachment, including that of requests that still run."""

    def __init__(self) -> None:
        self._counted_to_ms: dict[Call, int] = {}  # of each running request
        self._ms: defaultdict[int, int] = defaultdict(int)
        self._charges: defaultdict[int, float] = defaultdict(float)
        self._report_at_ms = 0
        self._warned = False

    def sent(self, call: Call, now_ms: int) -> None:
        if call.method == POST:
            self._counted_to_ms[call] = now_ms

    def answered(self, call: Call, cost: bytes, now_ms: int) -> None:
        """Count an answered request; `cost` is the value of its header, or empty."""
        since_ms = self._counted_to_ms.pop(call, None)
        if since_ms is None:
            return
        partition = call.owned.partition
        self._ms[partition] += now_ms - since_ms
        if cost:
            self._charges[partition] += self._amount_of(cost)

    def take(self, now_ms: int) -> WorkerLoad | None:
        """Return the load since the last report; None if there was none or no report is due."""
        if now_ms < self._report_at_ms:
            return None
        self._report_at_ms = now_ms + REPORT_EVERY_MS
        # An aborted request gets no answer, but its epoch forgets it.
        running = [call for call in self._counted_to_ms if call in call.owned.calls]
        for call in running:
            self._ms[call.owned.partition] += now_ms - self._counted_to_ms[call]
        self._counted_to_ms = dict.fromkeys(running, now_ms)
        partitions = list(self._ms)
        seconds = [self._ms.pop(each) / 1_000 for each in partitions]
        charges = [min(self._charges.pop(each, 0.0), AMOUNT_MAX) for each in partitions]
        return WorkerLoad(partitions, seconds, charges) if partitions else None

    def _amount_of(self, cost: bytes) -> float:
        """Return the header's amount. An invalid one counts as 0, and the first is logged."""
        try:
            amount = float(cost)
        except ValueError:
            amount = math.nan
        if 0 <= amount <= AMOUNT_MAX:
            return amount
        if not self._warned:
            self._warned = True
            text = "Parti-Cost is ignored: it must be a number from 0 to 1e15, such as 2.5"
            event(_log, text, level=logging.WARNING, value=cost[:100].decode("latin-1"))
        return 0.0
