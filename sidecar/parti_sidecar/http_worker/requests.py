"""Encode the HTTP requests that the worker receives."""

from urllib.parse import quote_from_bytes

from parti_server.worker_url import WorkerEndpoint
from parti_shard.ids import PartitionId
from parti_shard.state_machine.splits import Splits


class EpochRequests:
    """Encodes the requests for one partition and epoch. `splits` is read once, as it is mutable."""

    __slots__ = ("_authority", "_count", "_headers", "_partition", "_post")

    def __init__(
        self, endpoint: WorkerEndpoint, partition: int, epoch: int, splits: Splits
    ) -> None:
        self._partition = PartitionId(partition)
        self._authority = endpoint.authority
        self._count = splits.modulus(self._partition)
        self._headers = (
            f"Host: {endpoint.authority}\r\n"
            f"Parti-Partition: {partition}\r\nParti-Epoch: {epoch}\r\n"
        )
        ancestors = ", ".join(
            f"{each.partition};epoch={each.epoch};count={each.partitions}"
            for each in splits.ancestors(self._partition)
        )
        if ancestors:
            self._headers += f"Parti-Ancestors: {ancestors}\r\n"
        self._post = f"POST {endpoint.path} HTTP/1.1\r\n{self._headers}".encode()

    def message(self, key: bytes, header_lines: bytes, payload: bytes, timeout_ms: int) -> bytes:
        if key:
            escaped = key if key.isalnum() else quote_from_bytes(key, safe="").encode()
            header_lines = b"Parti-Key: %b\r\n%b" % (escaped, header_lines)
        parts = (self._post, header_lines, timeout_ms, len(payload), payload)
        return b"%b%bParti-Timeout-Ms: %d\r\nContent-Length: %d\r\n\r\n%b" % parts

    def notice(
        self,
        method: str,
        partitions_path: str,
        timeout_ms: int,
        header_lines: bytes = b"",
        body: bytes = b"",
    ) -> bytes:
        """Encode the PUT or DELETE request that assigns or revokes the partition."""
        head = (
            f"{method} {_target(partitions_path, self._partition)} HTTP/1.1\r\n"
            f"{self._headers}Parti-Partition-Count: {self._count}\r\n"
            f"Parti-Timeout-Ms: {timeout_ms}\r\nContent-Length: {len(body)}\r\n"
        )
        return b"%b%b\r\n%b" % (head.encode(), header_lines, body)

    def prepare(self, partitions_path: str, timeout_ms: int) -> bytes:
        """Encode the request to prepare for the partition. It has no epoch: it grants nothing."""
        return (
            f"POST {_target(partitions_path, self._partition, '/prepare')} HTTP/1.1\r\n"
            f"Host: {self._authority}\r\nParti-Partition: {self._partition}\r\n"
            f"Parti-Timeout-Ms: {timeout_ms}\r\nContent-Length: 0\r\n\r\n"
        ).encode()


def _target(partitions_path: str, partition: int, suffix: str = "") -> str:
    folder, mark, query = partitions_path.partition("?")
    return f"{folder.rstrip('/')}/{partition}{suffix}{mark}{query}"
