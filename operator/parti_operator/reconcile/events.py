"""Write Kubernetes Events, deduplicated and rate-limited, without ever failing a pass.

The same message for a cluster is written once per `REPEAT_MS`, and a cluster gets at most
`EVENTS_MAX` normal Events in that time. Warnings have the same limit of their own, so that the
progress of a long roll cannot hide one. Dropped Events are counted. A rejected Event is not
retried, because the status is the authoritative record.
"""

import secrets
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from parti_operator.kube.api import EVENT, KubeApi, KubeError, Object
from parti_operator.names import OPERATOR
from parti_operator.plan.model.values import Event

REPEAT_MS = 600_000
EVENTS_MAX = 30
_MESSAGE_CHARS_MAX = 1_000  # the API server allows 1024 bytes
_CLUSTERS_MAX = 10_000  # clusters to track; the least recently active is dropped first


class Recorder:
    """Writes the Events of all clusters. `dropped` is called with the reason for each drop."""

    def __init__(
        self,
        kube: KubeApi,
        *,
        instance: str,
        clock_ms: Callable[[], int],
        wall_ms: Callable[[], int],
        dropped: Callable[[str], None],
    ) -> None:
        self._kube = kube
        self._instance = instance
        self._clock_ms = clock_ms
        self._wall_ms = wall_ms
        self._dropped = dropped
        # The write times by cluster UID, and then by whether it is a warning, reason and message.
        self._written: dict[str, dict[tuple[bool, str, str], int]] = {}

    async def record(self, resource: Object, events: Iterable[Event]) -> None:
        """Write the events that are neither recent duplicates nor over the rate limit."""
        for event in events:
            if not self._is_due(resource["metadata"]["uid"], event):
                continue
            try:
                await self._kube.create(self._event(resource, event))
            except KubeError:
                self._dropped("refused")

    def _is_due(self, uid: str, event: Event) -> bool:
        now_ms = self._clock_ms()
        past = self._written.pop(uid, {})
        written = {what: at for what, at in past.items() if now_ms - at < REPEAT_MS}
        self._written[uid] = written  # reinsert, to keep the dict in LRU order
        if len(self._written) > _CLUSTERS_MAX:
            del self._written[next(iter(self._written))]
        what = (event.warning, event.reason.value, event.message)
        if what in written:
            self._dropped("repeated")
            return False
        if sum(is_warning == event.warning for is_warning, _, _ in written) >= EVENTS_MAX:
            self._dropped("too many")
            return False
        written[what] = now_ms
        return True

    def _event(self, resource: Object, event: Event) -> Object:
        metadata = resource["metadata"]
        moment = datetime.fromtimestamp(self._wall_ms() / 1000, UTC)
        now = moment.isoformat(timespec="seconds").replace("+00:00", "Z")
        return {
            "apiVersion": EVENT.api_version,
            "kind": EVENT.name,
            "metadata": {
                "name": f"{metadata['name']}.{secrets.token_hex(8)}",
                "namespace": metadata["namespace"],
            },
            "involvedObject": {
                "apiVersion": resource["apiVersion"],
                "kind": resource["kind"],
                "name": metadata["name"],
                "namespace": metadata["namespace"],
                "uid": metadata["uid"],
                "resourceVersion": metadata["resourceVersion"],
            },
            "type": "Warning" if event.warning else "Normal",
            "reason": event.reason.value,
            "message": event.message[:_MESSAGE_CHARS_MAX],
            "source": {"component": OPERATOR},
            "reportingComponent": OPERATOR,
            "reportingInstance": self._instance,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
