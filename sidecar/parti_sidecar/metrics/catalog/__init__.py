"""The table of all sidecar metrics, with one module per subject.

Where a cluster-wide value is useful, the help text says how to derive it: the sum over members, or
the leader's value.

Failure counters are exported as zero from the start. Prometheus sees no increase in a series that
first appears with a failure, so an alert would miss it.
"""

from __future__ import annotations

from parti_sidecar.metrics.catalog.entities import ENTITIES
from parti_sidecar.metrics.catalog.feeds import FEEDS
from parti_sidecar.metrics.catalog.gateway import GATEWAY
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
    *ENTITIES,
    *GATEWAY,
    *RAFT,
    *PROCESS,
    *TLS_METRICS,
)
