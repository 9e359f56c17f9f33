"""How far a feed has come in a partition, as it stands in the key-value store.

Workers write checkpoints, the command line shows them, and sidecars make metrics of them. The key
holds the number of partitions: after a split the parent's checkpoint stays for its children.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

import msgspec

PREFIX: Final = "parti/feeds/"
_KEY: Final = re.compile(PREFIX + r"([^/]+)/([1-9][0-9]{0,5})/([0-9]{1,5})")


class Slot(NamedTuple):
    """The share of a feed that one partition of so many has."""

    feed: str
    partitions: int
    partition: int

    def __str__(self) -> str:
        return f"{self.feed}/{self.partitions}/{self.partition}"

    @property
    def key(self) -> str:
        return f"{PREFIX}{self}"


class Checkpoint(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of a slot's key, as JSON."""

    epoch: int  # 0: no owner has begun to read
    position: str = ""  # everything up to it is done; empty: nothing is
    handled: str = ""  # what the application's database holds at that position, if it holds any
    ahead: tuple[str, ...] = ()  # records beyond the position that are done too
    source_partitions: int = 0
    wanted: str = ""  # by a person: "first", "new", "time:ISO" or "after:POSITION"
    lag: int | None = None
    dead_letters: int = 0
    gaps: int = 0
    error: str = ""  # why it does not advance
    # Version 0.2 ignores the following fields and drops them when it writes.
    active: bool = False  # the owner has not made its final commit
    crashes: int = 0  # recent owners that exited without a final commit
    suspect: str = ""  # the position of a record that runs alone after such a crash
    suspect_runs: int = 0  # runs of that record that started and did not return

    def encoded(self) -> bytes:
        return msgspec.json.encode(self)


def slot_of(key: bytes) -> Slot | None:
    """None for a key of somebody else."""
    found = _KEY.fullmatch(key.decode(errors="replace"))
    return None if found is None else Slot(found[1], int(found[2]), int(found[3]))


def checkpoint_of(value: bytes) -> Checkpoint | None:
    """None for a value of somebody else."""
    try:
        return msgspec.json.decode(value, type=Checkpoint)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None


def current(checkpoints: dict[Slot, Checkpoint]) -> dict[Slot, Checkpoint]:
    """Those of partitions as they are now: a parent's number lives on in its first child."""
    newest = {(slot.feed, slot.partition): slot for slot in sorted(checkpoints)}
    return {slot: checkpoints[slot] for _, slot in sorted(newest.items())}
