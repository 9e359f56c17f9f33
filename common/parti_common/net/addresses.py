"""Parsing of network addresses.

`read_address` accepts the forms that the manual lists for a sidecar. A missing port defaults to
that of the requested API, never to 80 or 443. `split_address` accepts only the exact form.
"""

import ipaddress
import re
from contextlib import suppress
from typing import Final

THIS_MACHINE: Final = "127.0.0.1"
UNIX: Final = "unix:"
PORT_MAX: Final = 65_535  # gRPC silently wraps a larger port


class BadAddressError(ValueError):
    """The text is not a valid sidecar address."""

    def __init__(self, text: str, cause: str) -> None:
        super().__init__(f"{text!r} is not a valid sidecar address: {cause}")


def read_address(text: str, default_port: int) -> str:
    """Return `host:port` or `unix:path`, or "" for blank input. Raises BadAddressError."""
    rest = text.strip()
    if rest.startswith(UNIX) and (not rest[len(UNIX) :].strip("/") or "\0" in rest):
        raise BadAddressError(text, "unix: must be followed by the path of the socket")
    if not rest or rest.startswith(UNIX):
        return rest
    rest = rest.removeprefix("http://").removesuffix("/")
    if re.fullmatch(r":?[0-9]+", rest):
        rest = f"{THIS_MACHINE}:{rest.removeprefix(':')}"
    elif ":" not in rest.rpartition("]")[2]:
        rest = f"{rest}:{default_port}"
    with suppress(ValueError):
        host, port = split_address(rest)
        if port and re.fullmatch(r"[\w.:%-]+", host):
            return join_address(host, port)
    raise BadAddressError(
        text, f"write HOST:PORT, [IPv6]:PORT or unix:PATH, with a port from 1 to {PORT_MAX}"
    )


def split_address(address: str) -> tuple[str, int]:
    """Split exactly `host:port` or `[IPv6]:port`; port 0 is allowed. Raises ValueError."""
    host, colon, port_text = address.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    host = host[1:-1] if bracketed else host
    if not colon or not host or not host.isprintable() or set(host) & set("[]/@ "):
        raise ValueError(f"must be host:port, not {address!r}")
    if bracketed != (":" in host):
        raise ValueError(f"must be host:port with IPv6 in brackets, not {address!r}")
    if not _is_port(port_text):
        raise ValueError(f"must have a port of 0 to {PORT_MAX}, not {address!r}")
    return host, int(port_text)


def join_address(host: str, port: int) -> str:
    """Return `host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_of(address: str) -> str:
    """Return the host part of an address from `read_address`, without brackets."""
    return address.rpartition(":")[0].strip("[]")


def is_ip(host: str) -> bool:
    """Return whether a host is an IP address without a zone, rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return "%" not in host


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= PORT_MAX
