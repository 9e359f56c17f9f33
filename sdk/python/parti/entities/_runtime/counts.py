"""The counters that an entity worker reports."""

from dataclasses import dataclass


@dataclass(slots=True)
class EntityCounts:
    """An entity worker's counters since its creation, and its current memory use."""

    turns: int = 0  # turns that were saved
    commits: int = 0
    repeats: int = 0  # retried calls that got the remembered first answer
    busy: int = 0  # calls that reached a limit and were answered "busy"
    due_failures: int = 0  # reminders and tells that raised or repeatedly did not finish
    store_failures: int = 0
    fenced: int = 0  # writes that the database rejected for a stale fence, revision or tell
    awake: int = 0  # entities that are in memory now
    receipt_bytes: int = 0  # memory that the remembered calls use now
    reused_ids: int = 0  # calls that reused an id with different arguments
    call_failures: int = 0  # calls whose method raised no `EntityError` but another, or timed out
    crashes: int = 0  # times that the code's process died again during one call, reminder or tell
    due_late_seconds: int = 0  # how overdue the oldest queued reminder or tell was, within 5 s
    dropped_fields: int = 0  # turns that were not saved, because they would drop unknown fields
    lost_commits: int = 0  # confirmed commits that the database lost, counted per partition
    blocked_seconds: int = 0  # the age of the oldest tell behind an earlier one, within 35 s
