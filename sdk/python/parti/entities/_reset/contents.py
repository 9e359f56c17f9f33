"""What a reset deletes, on either database.

The database's id stays, because a cluster that has recorded it accepts no other. So does the number
of the last take. A worker that was disconnected during a reset has lost its fences, and so can save
nothing that it read before.
"""

from typing import Final, NamedTuple

# A database of an earlier release lacks some of them.
EMPTIED: Final[tuple[str, ...]] = (
    "parti_cluster",
    "parti_fence",
    "parti_entity",
    "parti_due",
    "parti_receipt",
    "parti_call",
    "parti_release",
)
# The entries of logs and maps have reserved kinds.
COUNTS: Final = """SELECT (SELECT count(*) FROM parti_entity WHERE kind <> '~entry'
        AND kind NOT LIKE '~%.%'),
    (SELECT count(*) FROM parti_due)"""


class InUseError(Exception):
    """A worker uses the database, or may use it. Nothing was changed."""


class Contents(NamedTuple):
    """What a database holds."""

    place: str  # names the database, without a password
    entities: int
    due: int  # reminders and tells
