"""Every metric of the sidecar, in one table; each subject has a module of this folder.

Where a number is needed of the whole cluster, the help says how to get it from those of the
members (sum, or the leader's).

Failures are there from the start, as zeros: Prometheus sees no increase in a series that begins
with the first failure, and an alert would miss it.
"""

from __future__ import annotations

from parti_sidecar.metrics.catalog.feeds import FEEDS
from parti_sidecar.metrics.catalog.messages import GATE, MESSAGES
from parti_sidecar.metrics.catalog.ownership import OWNERSHIP
from parti_sidecar.metrics.catalog.process import PROCESS
from parti_sidecar.metrics.catalog.raft import RAFT
from parti_sidecar.metrics.catalog.store import STORE
from parti_sidecar.metrics.catalog.tls import TLS_METRICS
from parti_sidecar.metrics.exposition import MetricDefinition

CATALOG: tuple[MetricDefinition, ...] = (
    *OWNERSHIP,
    *MESSAGES,
    *GATE,
    *STORE,
    *FEEDS,
    *RAFT,
    *PROCESS,
    *TLS_METRICS,
)
