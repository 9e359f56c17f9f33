"""Parsing of network addresses.

`read_address` is for user input. It normalizes every spelling with one obvious meaning and rejects
the rest with the cause. A missing port defaults to that of the requested API, never to 80 or 443.
`split_address` accepts only the exact form.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Final

from parti_common.text.user_input import bare

THIS_MACHINE: Final = "127.0.0.1"
UNIX: Final = "unix:"
PORT_MAX: Final = 65_535  # gRPC silently wraps a larger port

_PLAIN_SCHEMES: Final = frozenset({"http", "grpc", "tcp", "dns"})
_GRPC_RESOLVER: Final = re.compile(r"^(?:dns|ipv4|ipv6):(?=[^/]+:)")  # as in ipv4:10.0.0.7:5100


class BadAddressError(ValueError):
    """The text is not a valid sidecar address."""

    def __init__(self, text: str, cause: str) -> None:
        super().__init__(f"{text!r} is not a valid sidecar address: {cause}")


def read_address(text: str, default_port: int) -> str:
    """Return `host:port` or `unix:path`, or "" for blank input. Raises BadAddressError."""
    rest = bare(text)
    if not rest:
        return ""
    if rest.lower().startswith(UNIX):
        return _unix_address(text, rest[len(UNIX) :])
    host, port_text = _split(text, _without_scheme(text, rest))
    port = _port(text, port_text) if port_text else default_port
    return join_address(host or THIS_MACHINE, port)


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


def _unix_address(text: str, path: str) -> str:
    if not path.strip("/") or "\0" in path:
        raise BadAddressError(text, "unix: must be followed by the path of the socket")
    return f"{UNIX}{path}"


def _without_scheme(text: str, rest: str) -> str:
    scheme, found, tail = rest.partition("://")
    if found:
        if scheme.lower() == "https":
            raise BadAddressError(
                text, "https is not supported (connect without TLS); write HOST:PORT"
            )
        if scheme.lower() not in _PLAIN_SCHEMES:
            raise BadAddressError(text, f"the scheme {scheme}: is unknown; write HOST:PORT")
        rest = tail.removeprefix("/") if scheme.lower() == "dns" else tail
    rest = _GRPC_RESOLVER.sub("", rest).rstrip("/")
    if "," in rest or ";" in rest:
        raise BadAddressError(text, "expected one address, not several")
    if "/" in rest or "?" in rest or "#" in rest:
        raise BadAddressError(text, "unexpected text after the port; write HOST:PORT")
    if "@" in rest:
        raise BadAddressError(text, "user names are not supported; write HOST:PORT")
    return rest


def _split(text: str, rest: str) -> tuple[str, str]:
    """Split into host and port text; either may be empty."""
    if rest.isascii() and rest.isdigit():
        return "", rest
    if rest.startswith("["):
        host, closed, tail = rest[1:].partition("]")
        if not closed or (tail and not tail.startswith(":")) or not _is_ipv6(host):
            raise BadAddressError(text, "an IPv6 address is written as [::1]:5100")
        return host, _after_colon(text, tail)
    if rest.count(":") > 1:
        last = rest.rpartition(":")[2]
        # ::1:5100 is a valid IPv6 address, but the user almost certainly meant [::1]:5100.
        if not _is_ipv6(rest) or (last.isdigit() and len(last) > 3):
            raise BadAddressError(text, "an IPv6 address is written as [::1]:5100")
        return rest, ""
    host, colon, port_text = rest.partition(":")
    if not _is_name(host):
        raise BadAddressError(text, f"{host!r} is not a valid host name")
    return host, _after_colon(text, colon + port_text)


def _after_colon(text: str, port: str) -> str:
    if port == ":":
        raise BadAddressError(text, "the port after the colon is missing")
    return port.removeprefix(":")


def _is_ipv6(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).version == 6
    except ValueError:
        return False


def _is_name(host: str) -> bool:
    """Return whether `host` has only host-name characters; empty means this machine."""
    return all(character.isalnum() or character in "-._" for character in host)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= PORT_MAX


def _port(text: str, port_text: str) -> int:
    number = int(port_text) if _is_port(port_text) else 0
    if not number:
        raise BadAddressError(text, f"a port is a number from 1 to {PORT_MAX}, not {port_text!r}")
    return number
