"""Names that sidecars, the CLI and entity workers share."""

import os
from collections.abc import Mapping
from typing import Any, Final

from parti_proto import app_pb2

# A message header that marks a call from the HTTP call route or the CLI. A worker then adds a
# `code` to a refusal.
ROUTE_HEADER: Final = "parti-entity-route"
NOT_FOUND: Final = "NOT_FOUND"  # the worker has no such kind or method
CONFLICT: Final = "CONFLICT"  # the call's id was used with other arguments
BACKLOG: Final = "BACKLOG"  # the entity has too many reminders and tells to erase in one commit
# Begins an id that a program has drawn for one call. Workers remember it only for minutes.
RANDOM_PREFIX: Final = "~random-"
# Follows the method's name in a call that cancels another.
CANCEL_SUFFIX: Final = "|cancel"
# Precedes a repair's name in place of a method's.
REPAIR_PREFIX: Final = "|"
# The built-in method that saves an entity in the current version.
CONVERT: Final = "|convert"
ALL_TELLS: Final = "~"  # in place of a tell's name in the repair `cancel-tells`
REPAIRS_VARIABLE: Final = "PARTI_ENTITY_REPAIRS"  # "true" lets a worker or host accept repairs
# The entity host sends its value with each request, and an application in a web server checks it.
HOST_SECRET_VARIABLE: Final = "PARTI_HOST_SECRET"  # noqa: S105 - only its name

# The fields of the message `EntityCounts` that are single numbers.
ENTITY_NUMBERS: Final = tuple(
    field.name for field in app_pb2.EntityCounts.DESCRIPTOR.fields if field.message_type is None
)
# Those of them that are current values. The others are increases.
ENTITY_GAUGES: Final = ("awake", "receipt_bytes", "due_late_seconds", "blocked_seconds")
DATABASE_PROBLEM_CHARS_MAX: Final = 500  # of the text in `Worker.ReportDatabase`


def random_call_id() -> str:
    """Return an id for a call whose caller has chosen none."""
    return RANDOM_PREFIX + os.urandom(12).hex()


def status_in(listed: Mapping[str, Any]) -> str:
    """Return the status of a listed reminder or tell.

    Workers of 0.15 send none, and list all rows whatever status was asked for.
    """
    if "status" in listed:
        return str(listed["status"])
    if listed["error"] or listed["failures"]:
        return "paused" if str(listed["error"]).startswith("RetryAfter: ") else "failing"
    return "blocked" if listed["blocked"] else "scheduled"
