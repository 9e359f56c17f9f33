"""The gateway's copy of the table. It may be stale: the owner checks every request's epoch."""

from xxhash import xxh3_64_intdigest

from parti_gateway.control import TableRows


class Table:
    """Maps keys to partitions and owners, with the same hash as messages."""

    def __init__(self) -> None:
        self._rows: list[tuple[int, int, int]] = []  # (holder, owner, epoch), by partition
        self._names: dict[int, str] = {}

    def apply(self, change: TableRows) -> None:
        """Store the changed rows; all rows change when the partition count does."""
        self._names = change.names
        if change.partitions != len(self._rows):
            self._rows = [(0, 0, 0)] * change.partitions
        for partition, holder, owner, epoch in change.rows:
            self._rows[partition] = holder, owner, epoch

    def find(self, key: bytes) -> tuple[int, int, int]:
        """Return the key's partition, owner and epoch. The owner is 0 while there is none."""
        rows = self._rows
        if not rows:
            return 0, 0, 0
        return rows[rows[xxh3_64_intdigest(key) % len(rows)][0]]

    def owner_name(self, key: bytes) -> str:
        """Return the name of the member that owns the key; empty while there is none."""
        return self._names.get(self.find(key)[1], "")
