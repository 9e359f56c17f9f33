"""The error with which a removed member exits."""

REMOVED = (
    "this member was removed from its cluster; empty the data directory, or set "
    "rejoin_after_removal, and it can join as a new one"
)


class RemovedError(Exception):
    """This member was removed from the cluster."""

    def __init__(self) -> None:
        super().__init__(REMOVED)
