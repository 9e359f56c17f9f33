"""The error by which the parts of an entity worker learn that a database call failed."""

from parti.entities.stores import StoreRefusedError


class DatabaseUnavailableError(Exception):
    """A database call failed or timed out; its outcome is unknown."""

    def raise_if_refused(self) -> None:
        """Raise StoreRefusedError if the call's data is the cause, so that a retry cannot help."""
        if isinstance(self.__cause__, StoreRefusedError):
            raise StoreRefusedError(str(self.__cause__)) from None
