"""Names the keys whose messages are shed or whose handler is stuck, for `parti top` and the log."""

import logging
from collections import Counter
from collections.abc import Iterable
from typing import Final

from parti_common.logs import event
from parti_common.text.traffic import key_text
from parti_proto import admin_pb2
from parti_shard.member.router import Router

_log = logging.getLogger(__name__)

TARGETS_MAX: Final = 32


def slow_targets(router: Router, now_ms: int) -> list[admin_pb2.SlowTarget]:
    """Return what this member knows, as an origin and as an owner."""
    shed = Counter((each.partition, each.key) for each in router.recently_shed(now_ms))
    entry = admin_pb2.SlowTarget
    targets = [entry(partition=at, key=key, shed=count) for (at, key), count in shed.items()]
    for item in router.overdue():
        late_ms = now_ms - item.deadline_ms
        targets.append(entry(partition=item.partition, key=item.key, overdue_ms=late_ms))
    return worst(targets)


def worst(targets: Iterable[admin_pb2.SlowTarget]) -> list[admin_pb2.SlowTarget]:
    """Merge the entries of each key, and return the worst: stuck handlers first."""
    merged: dict[tuple[int, bytes], admin_pb2.SlowTarget] = {}
    for each in targets:
        empty = admin_pb2.SlowTarget(partition=each.partition, key=each.key)
        total = merged.setdefault((each.partition, each.key), empty)
        total.shed += each.shed
        total.overdue_ms = max(total.overdue_ms, each.overdue_ms)
    return sorted(merged.values(), key=lambda each: (-each.overdue_ms, -each.shed))[:TARGETS_MAX]


def log_incidents(router: Router) -> None:
    """Log and forget the router's incidents."""
    for text, targets in router.incidents.items():
        names = [key_text(key) if key else f"(partition {at})" for at, key in targets]
        if names:
            keys = ", ".join(names[:TARGETS_MAX])
            event(_log, text, level=logging.WARNING, keys=keys, count=len(names))
        else:
            event(_log, text, level=logging.WARNING)
    router.incidents.clear()
