"""The errors with which a validator rejects a value.

A saved record loads despite them. Any other error, such as an `OSError`, may have interrupted the
record's set-up. It fails the load, because a turn could otherwise save a wrong result.
"""

from typing import Final

from msgspec import ValidationError


class ExpectedError(Exception):
    """The base of `EntityError`, whose module imports this package."""


REJECTIONS: Final = (ValidationError, ValueError, AssertionError, ExpectedError)
