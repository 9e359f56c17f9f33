"""Senders: members that own nothing, never vote, and are removed when they stop responding.

They run beside short-lived programs without a disk. A suffix of the name marks a sender, because
the name is in the table at every level and from the entry that admits the member, before it could
be promoted. User-chosen names contain no space, so they cannot end in the suffix.
"""

from typing import Final

from parti_shard.packing import TEXT_BYTES_MAX

_MARK: Final = " (sender)"
SENDER_NAME_BYTES_MAX: Final = TEXT_BYTES_MAX - len(_MARK)
# Limits the send-only members, because the leader replicates the log to each of them.
SENDERS_MAX: Final = 256


def sender_name(name: str) -> str:
    """Return the name under which the table stores a sender."""
    return name + _MARK


def given_name(name: str) -> str:
    """Return the member's configured name, without the sender suffix."""
    return name.removesuffix(_MARK)


def is_sender(name: str) -> bool:
    """Return whether a name in the table belongs to a sender."""
    return name.endswith(_MARK)
