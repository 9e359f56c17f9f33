"""The value types of settings, each with a parser and a formatter.

`parse` accepts text, or a list of texts from YAML. It returns the value or raises `BadValueError`.
`show` is the inverse: its result can be written as YAML and parsed back to the same value.
"""

import ipaddress
import os
import re
from enum import StrEnum
from pathlib import Path
from typing import Protocol

import msgspec

from parti_common.net.addresses import join_address, split_address
from parti_common.text.quantities import BYTES, MILLISECONDS, SECONDS, read_number
from parti_common.text.user_input import unquoted

SOCKET_PATH_BYTES_MAX = 99  # sockaddr_un allows 107, minus the ".streams" suffix
ADDRESS_BYTES_MAX = 255  # the limit for addresses in the Raft log
_UNITS = {"MS": MILLISECONDS, "SECONDS": SECONDS, "BYTES": BYTES}
_TRUE = frozenset({"true", "yes", "on", "1"})
_FALSE = frozenset({"false", "no", "off", "0"})


class BadValueError(ValueError):
    """A setting's value is invalid. The caller prefixes the message with the setting's name."""


class Kind(Protocol):
    """Parses and formats the values of one type of setting."""

    @property
    def label(self) -> str:
        """The placeholder for the value in `--help`."""
        ...

    def parse(self, raw: object) -> object: ...

    def show(self, value: object) -> object: ...


class Number(msgspec.Struct, frozen=True):
    """An integer within bounds."""

    minimum: int
    maximum: int
    label: str = "N"

    def parse(self, raw: object) -> object:
        value = self._read(raw)
        if not self.minimum <= value <= self.maximum:
            raise BadValueError(f"must be {self.minimum} to {self.maximum}, not {value}")
        return value

    def _read(self, raw: object) -> int:
        number = read_number(str(raw), int, _UNITS.get(self.label, {}))
        if number is None:
            raise BadValueError(f"must be a whole number, not {raw!r}")
        return number

    def show(self, value: object) -> object:
        return value


class Choice(msgspec.Struct, frozen=True):
    """One value of a string enum, parsed case-insensitively."""

    options: type[StrEnum]

    @property
    def label(self) -> str:
        return "|".join(self.options)

    def parse(self, raw: object) -> object:
        try:
            return self.options(str(raw).lower())
        except ValueError:
            raise BadValueError(f"must be {' or '.join(self.options)}, not {raw!r}") from None

    def show(self, value: object) -> object:
        return str(value)


class Flag(msgspec.Struct, frozen=True):
    """A boolean: true/false, yes/no, on/off or 1/0."""

    label: str = ""

    def parse(self, raw: object) -> object:
        if isinstance(raw, bool):
            return raw
        word = raw.strip().lower() if isinstance(raw, str) else ""
        if word not in _TRUE | _FALSE:
            raise BadValueError(f"must be true or false, not {raw!r}")
        return word in _TRUE

    def show(self, value: object) -> object:
        return value


class Text(msgspec.Struct, frozen=True):
    """Printable text without spaces, limited in bytes to fit the Raft log and the wire format."""

    bytes_max: int
    label: str = "TEXT"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str):
            raise BadValueError(f"must be text, not {raw!r}")
        size_bytes = len(raw.encode(errors="replace"))
        if size_bytes > self.bytes_max:
            raise BadValueError(f"must have at most {self.bytes_max} bytes, not {size_bytes}")
        if not raw.isprintable() or " " in raw:
            raise BadValueError(f"must be printable without spaces, not {raw!r}")
        return raw

    def show(self, value: object) -> object:
        return value


LABEL = Text(253)  # the value type of member names and zones
CAPACITY = Number(1, 1000)


class Directory(msgspec.Struct, frozen=True):
    """The path of a directory, which may already hold state."""

    label: str = "DIR"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str) or not raw or "\0" in raw:
            raise BadValueError(f"must be a path, not {raw!r}")
        # Use an existing path literally, so that state in a folder named ~ is found.
        return Path(raw) if os.path.exists(raw) else _expanded_path(raw)  # noqa: PTH110 - never raises

    def show(self, value: object) -> object:
        return str(value)


class SocketPath(msgspec.Struct, frozen=True):
    """The path of a unix socket to create; empty for none."""

    label: str = "PATH"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str) or "\0" in raw:
            raise BadValueError(f"must be a path, not {raw!r}")
        path = raw if not raw or Path(raw).parent.exists() else str(_expanded_path(raw))
        size_bytes = len(path.encode())
        if size_bytes > SOCKET_PATH_BYTES_MAX:
            raise BadValueError(
                f"must have at most {SOCKET_PATH_BYTES_MAX} bytes (limit of unix sockets), "
                f"not {size_bytes}"
            )
        return path

    def show(self, value: object) -> object:
        return value


class FolderPath(msgspec.Struct, frozen=True):
    """The path of a folder or file that the sidecar only reads; empty for none."""

    label: str = "PATH"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str) or "\0" in raw:
            raise BadValueError(f"must be a path, not {raw!r}")
        return raw if not raw or Path(raw).exists() else str(_expanded_path(raw))

    def show(self, value: object) -> object:
        return value


class PathOrUrl(FolderPath, frozen=True):
    """A `FolderPath`, or a URL, which is checked when it is used."""

    def parse(self, raw: object) -> object:
        return without_quotes(raw) if isinstance(raw, str) and "://" in raw else super().parse(raw)


def without_quotes(raw: str) -> str:
    """Return the trimmed value. Raises BadValueError if it is in quotes."""
    try:
        return unquoted(raw)
    except ValueError as error:
        raise BadValueError(str(error)) from None


def _expanded_path(raw: str) -> Path:
    """Trim a path and expand ~. Refuse quotes and an unexpanded $VARIABLE."""
    text = without_quotes(raw)
    if text.startswith("$"):
        raise BadValueError(f"does not expand variables, as in {raw!r}: write the path itself")
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise BadValueError(f"begins with an unknown home directory: {raw!r}") from None


class BindAddress(msgspec.Struct, frozen=True):
    """A listen address: a literal IP address and a port, 0 for any free one.

    Host names are refused: if one resolves to several addresses, binding some of them can fail
    silently.
    """

    label: str = "IP:PORT"

    def parse(self, raw: object) -> object:
        host, port = host_and_port(raw)
        try:
            return join_address(str(ipaddress.ip_address(host)), port)
        except ValueError:
            raise BadValueError(f"must be a literal IP address and a port, not {raw!r}") from None

    def show(self, value: object) -> object:
        return value


class DialAddress(msgspec.Struct, frozen=True):
    """An address to connect to: a host name or an IP address, and a port; may be empty."""

    label: str = "HOST:PORT"

    def parse(self, raw: object) -> object:
        address = "" if raw == "" else join_address(*host_and_port(raw))
        size_bytes = len(address.encode(errors="replace"))
        if size_bytes > ADDRESS_BYTES_MAX:
            raise BadValueError(f"must have at most {ADDRESS_BYTES_MAX} bytes, not {size_bytes}")
        return address

    def show(self, value: object) -> object:
        return value


class DialAddresses(msgspec.Struct, frozen=True):
    """A list of addresses: a YAML list, or text with commas or spaces."""

    label: str = "HOST:PORT,..."

    def parse(self, raw: object) -> object:
        items = re.split(r"[,;\s]+", raw) if isinstance(raw, str) else raw
        if not isinstance(items, list | tuple):
            raise BadValueError(f"must be a list of addresses, not {raw!r}")
        stripped = [without_quotes(item) if isinstance(item, str) else item for item in items]
        return tuple(join_address(*host_and_port(item)) for item in stripped if item != "")

    def show(self, value: object) -> object:
        assert isinstance(value, tuple)
        return list(value)


def host_and_port(raw: object) -> tuple[str, int]:
    """Split a setting's `host:port`. Raises BadValueError."""
    if not isinstance(raw, str):
        raise BadValueError(f"must be host:port, not {raw!r}")
    try:
        return split_address(raw)
    except ValueError as error:
        raise BadValueError(str(error)) from error
