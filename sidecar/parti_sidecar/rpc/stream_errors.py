"""The error of a stream that has ended unexpectedly, on any transport."""

from parti_shard.errors import Executed, Failure, PartiError, Reason


class StreamBrokenError(PartiError):
    """The peer has disconnected or stopped reading."""

    def __init__(self, message: str) -> None:
        super().__init__(Failure(Reason.CONNECTION_LOST, Executed.UNKNOWN, message))
