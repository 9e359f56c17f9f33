"""Metrics that an entity worker reports to its sidecar. They are absent for other workers."""

from __future__ import annotations

from parti_sidecar.metrics.catalog.rows import Read, counter, gauge, of_process_by
from parti_sidecar.metrics.exposition import Sample, Sources


def _reported(name: str) -> Read:
    return of_process_by(lambda x: [((), x.rpc.entities[name])] if x.rpc.entities else [])


def _database_failing(sources: Sources) -> list[Sample]:
    failing = bool(sources.rpc.database_problem)
    return [((), int(failing))] if failing or sources.rpc.entities else []


_COUNTERS = {
    "turns": "Turns of entities that were saved, including reminders and tells.",
    "commits": "Commits to the database of entities; each saves one or more turns.",
    "repeats": "Calls of entities that got the remembered answer of their id.",
    "busy": "Calls of entities that reached a limit, and that their caller has to repeat.",
    "due_failures": "Reminders and tells that failed; the worker's log names them.",
    "store_failures": "Failed requests to the database of entities.",
    "fenced": "Writes of entities that the database rejected as stale.",
    "reused_ids": "Calls of entities that reused an id with other arguments.",
    "call_failures": "Calls of entities whose method failed or timed out; not `EntityError`s.",
    "crashes": "Times that the application died again during the same call, reminder or tell.",
}

ENTITIES = (
    *(counter(f"parti_entity_{name}_total", x, _reported(name)) for name, x in _COUNTERS.items()),
    gauge(
        "parti_entity_database_failing",
        "1 while the worker cannot use the database of entities, also before it has attached.",
        of_process_by(_database_failing),
    ),
    gauge(
        "parti_entity_due_late_seconds",
        "How overdue the oldest reminder or tell is that runs or waits at the worker.",
        _reported("due_late_seconds"),
    ),
    gauge("parti_entity_awake", "Entities in the worker's memory.", _reported("awake")),
    gauge(
        "parti_entity_receipt_bytes",
        "Size of the answers that the worker remembers; calls wait above 512 MiB.",
        _reported("receipt_bytes"),
    ),
)
