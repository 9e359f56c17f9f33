"""Names the tells that a worker's entities send, so that the names have the order of sending."""

from typing import Final

from xxhash import xxh3_64_hexdigest

from parti.entities import _limits as limits
from parti.entities._runtime.records import LoadedEntity

_NO_COUNT: Final = "0" * 12


class TellNames:
    """Names the tells of one worker, as `stores/_tell_sequences.py` describes."""

    def __init__(self) -> None:
        self._count = 0
        # By sequence: the sender's take, the start of its names, and the count of its last tell.
        self._sequences: dict[str, tuple[object, str, str]] = {}

    def next(self, sender: LoadedEntity, kind: str, key: str) -> str:
        """Return the name of a sender's next tell to an entity."""
        held, (own_kind, own_key) = sender.held, sender.id
        sequence = xxh3_64_hexdigest(f"{own_kind}\0{own_key}\0{kind}\0{key}".encode())
        take, start, last = self._sequences.get(sequence) or (None, "", "")
        if take is not held.take:  # an earlier take may not have saved its last tell
            start, last = f"~~{sequence}{held.serial:010x}", _NO_COUNT
            if len(self._sequences) >= limits.SEQUENCES_REMEMBERED_MAX:
                self._sequences.clear()
        self._count += 1
        count = f"{self._count:012x}"
        self._sequences[sequence] = held.take, start, count
        return f"{start}{count}{last}"
