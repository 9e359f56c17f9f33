"""Mask the passwords in errors, because a driver may quote its connection string."""

from __future__ import annotations

import re
from typing import Final

_SECRETS: Final = re.compile(r"(?<=://)\S+(?=@)|(?<=password=)(?:'[^']*'|[^\s&]+)", re.IGNORECASE)


def without_passwords(error: str) -> str:
    """Return the text without the credentials of URLs and the values of `password=`."""
    return _SECRETS.sub("***", error)
