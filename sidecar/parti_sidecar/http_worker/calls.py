"""A request to the HTTP worker, and the epoch that it belongs to."""

from dataclasses import dataclass, field

from parti_sidecar.http_worker.requests import EpochRequests

POST, PUT, DELETE, PREPARE = "POST", "PUT", "DELETE", "PREPARE"


@dataclass(slots=True, eq=False)
class OwnedPartition:
    """The state of one partition during one epoch."""

    partition: int
    epoch: int
    requests: EpochRequests
    calls: dict[Call, None] = field(default_factory=dict)  # calls without an outcome yet
    ending: bool = False
    owes_delete: bool = False
    error: str = ""  # the failure that ended the epoch, if it was not revoked
    arriving: list[bytes] = field(default_factory=list)  # the pieces of memory for its PUT
    # Until this time, a request whose outcome is unknown may still change the worker's memory.
    doubtful_until_ms: int = 0


@dataclass(slots=True, eq=False)
class Call:
    """One request to the worker, including its retries."""

    method: str
    owned: OwnedPartition
    deadline_ms: int
    message_id: int = 0
    key: bytes = b""
    payload: bytes = b""
    header_lines: bytes = b""
    timeout_ms: int = 0  # of a message: the time that it had when it was delivered
    streamed: bool = False
    running: bool = False
    pauses: int = 0
    sent_ms: int = 0  # when the latest attempt was sent
