"""The judge of the table: nothing begins under a token once a higher one has begun.

It allows what G1 allows, that work which has begun may end late. G1's other conditions are not
excused here. The scenarios stay outside them: see `scenarios.py`.
"""

from pathlib import Path
from typing import NamedTuple


class Note(NamedTuple):
    """`what` is `begin`, `end`, or `graceful` for a callback that claims a graceful handover."""

    member: str
    what: str
    token: int
    name: str


def read_notes(folder: Path) -> list[Note]:
    """Return the notes of all holders. Appending to one file puts them in the order of time."""
    lines = map(str.split, (folder / "notes").read_text().split("\n")[:-1])
    return [Note(member, what, int(token), name) for member, what, token, name in lines]


def late_notes(notes: list[Note]) -> list[Note]:
    """Return the notes that violate G1."""
    late, newest = [], 0
    for note in notes:
        if note.token < newest and note.what != "end":
            late.append(note)
        newest = max(newest, note.token)
    return late
