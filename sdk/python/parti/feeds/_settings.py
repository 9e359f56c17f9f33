"""Parsing and validation of the settings that all sources have."""

import contextlib
import os
import re
from collections.abc import Iterable
from urllib.parse import urlsplit

from parti._arguments import kind_of, listed


def servers_of(given: object, variable: str, default: str) -> list[str]:
    """Return the servers in a list or string, or else in the environment `variable`, or
    `default`.
    """
    given = given or os.environ.get(variable, "")
    if isinstance(given, bytes) or not isinstance(given, Iterable):
        raise TypeError(f"the servers must be str or a list of str, not {kind_of(given)}")
    if isinstance(given, str):
        # If the list has credentials, split only at commas: a password may contain ";" or spaces.
        separators = "," if "@" in given else r"[,;\s]"
        given = re.split(separators, given.strip())
    parts = listed(given, str, "servers as str")
    return [server for part in parts if (server := part.strip())] or [default]


def quoted_name(name: str) -> str:
    """Quote an invalid name for an error message. A URL is hidden, as it may hold a password."""
    return "a URL" if "://" in name or "@" in name.partition(":")[2] else repr(name)


def checked_url(url: str, broker: str) -> str:
    """Return `url`, or raise ValueError if a client would misparse its password and log it as a
    host.
    """
    with contextlib.suppress(ValueError):
        parts = urlsplit(url)
        if parts.port != 0 and (parts.scheme == "unix" or "@" not in parts.path + parts.fragment):
            return url
    raise ValueError(
        f"the URL of {broker} cannot be read: check its port, and give a password that has any of "
        "/ ? # , [ ] as the option password="
    )
