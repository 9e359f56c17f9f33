"""How the stored tells of one sender to one receiver, a *tell sequence*, are named and linked.

A tell's name is `~~` and, in hexadecimal, the hash of sender and receiver (16 digits), the serial
number of the sender's take (10), a count (12), and the count of the sequence's preceding tell (12).
So the table's primary key has the order of each sequence, whatever the clocks say. The last part is
0 if the sender has forgotten it. Otherwise it spares a poll the search through deleted rows.
"""

from typing import Final

from parti.entities.stores._interface import Page

PARKED_MS: Final = 1  # the time of a tell that waits for an earlier one of its sequence
FIRST_MS: Final = 2  # the earliest time of any other row, and of a poll
SEQUENCE_CHARS: Final = 18
_TELL_CHARS: Final = 52


def sequence_of(name: str) -> str:
    """Return the prefix of the names in a tell's sequence; "" for a reminder or a tell of 0.14."""
    return name[:SEQUENCE_CHARS] if len(name) == _TELL_CHARS and name.startswith("~~") else ""


class LinkedPage(Page):
    """A page that maps each tell's name to the preceding stored one of its sequence, or to ""."""

    before: dict[str, str]


def linked(page: Page, before: dict[str, str]) -> Page:
    """Return a page with links. They must not be read from an older snapshot than its rows."""
    page = LinkedPage(*page)
    page.before = before
    return page


def links_of(page: Page) -> dict[str, str]:
    """Return the links of a page. Without them, a worker reads the sequences with `pending`."""
    return page.before if isinstance(page, LinkedPage) else {}
