"""Senders: members that own nothing, never vote, and are taken out when they have been silent.

They run beside programs that come and go without a disk. A sender is known by the end of its name.
The name is in the table from the entry that admits a member, before it could be given a vote, and
at every level. Names that people give hold no space, so none of those is mistaken for a sender's,
and parti 0.1 admits no sender.
"""

from __future__ import annotations

from typing import Final

from parti_shard.packing import TEXT_BYTES_MAX

_MARK: Final = " (sender)"
SENDER_NAME_BYTES_MAX: Final = TEXT_BYTES_MAX - len(_MARK)
SENDERS_MAX: Final = 256  # the leader replicates the log to each of them


def sender_name(name: str) -> str:
    """Return what the table calls the sender of this name."""
    return name + _MARK


def given_name(name: str) -> str:
    """Return the name that a member was started with."""
    return name.removesuffix(_MARK)


def is_sender(name: str) -> bool:
    """Whether a name in the table is a sender's."""
    return name.endswith(_MARK)
