"""What sources share in reading their settings."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Sequence
from urllib.parse import urlsplit

from parti_common.typed_text import bare


def servers_of(given: str | Sequence[str] | None, variable: str, default: str) -> list[str]:
    """From a list or from text; without any, from the environment."""
    given = given or os.environ.get(variable, "")
    separators = "," if "@" in given else r"[,;\s]"  # a password may hold the others
    parts = re.split(separators, bare(given)) if isinstance(given, str) else given
    return [server for part in parts if (server := bare(part))] or [default]


def quoted_name(name: str) -> str:
    """Quote a wrong name for an error, unless it is a server's URL, which may hold a password."""
    return "a URL" if "://" in name or "@" in name.partition(":")[2] else repr(name)


def checked_url(url: str, broker: str) -> str:
    """Refuse a URL whose password a client would take for host or port, and quote in errors."""
    with contextlib.suppress(ValueError):
        parts = urlsplit(url)
        if parts.port != 0 and (parts.scheme == "unix" or "@" not in parts.path + parts.fragment):
            return url
    raise ValueError(
        f"the URL of {broker} cannot be read: check its port, and give a password that has any of "
        "/ ? # , [ ] as the option password="
    )
