"""The replicated key-value store as a deterministic state machine, without I/O.

- `store` applies log entries; `commands` and `codec` define its input, `values` its results.
- `sessions` deduplicates retried writes. `locks` keeps a queue of sessions per lock.
- `history` keeps recent changes for watches. `snapshot` serializes the state in chunks.

Nothing here reads a clock: a session expires only through a log entry.
"""
