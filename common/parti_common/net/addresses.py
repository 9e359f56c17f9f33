"""The address of a sidecar, as people write it: in arguments, variables and settings.

All forms that have one obvious meaning give the same address; any other is refused with the cause.
A port that is left out is that of the API which is asked for, never one of the web.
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
    """The text names no place that a sidecar could listen at."""

    def __init__(self, text: str, cause: str) -> None:
        super().__init__(f"{text!r} is no address of a sidecar: {cause}")


def read_address(text: str, default_port: int) -> str:
    """Return `host:port` or `unix:path`; empty if nothing was written. Raises BadAddressError."""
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
    """Return the host of an address as `read_address` gives it, to be resolved or dialled."""
    return address.rpartition(":")[0].strip("[]")


def _unix_address(text: str, path: str) -> str:
    if not path.strip("/") or "\0" in path:
        raise BadAddressError(text, "behind unix: belongs the path of the socket")
    return f"{UNIX}{path}"


def _without_scheme(text: str, rest: str) -> str:
    scheme, found, behind = rest.partition("://")
    if found:
        if scheme.lower() == "https":
            raise BadAddressError(text, "a sidecar speaks without TLS; write HOST:PORT")
        if scheme.lower() not in _PLAIN_SCHEMES:
            raise BadAddressError(text, f"{scheme}: is not known; write HOST:PORT")
        rest = behind.removeprefix("/") if scheme.lower() == "dns" else behind
    rest = _GRPC_RESOLVER.sub("", rest).rstrip("/")
    if "," in rest or ";" in rest:
        raise BadAddressError(text, "one address is wanted, not several")
    if "/" in rest or "?" in rest or "#" in rest:
        raise BadAddressError(text, "there is something behind the port; write HOST:PORT")
    if "@" in rest:
        raise BadAddressError(text, "a sidecar knows no users; write HOST:PORT")
    return rest


def _split(text: str, rest: str) -> tuple[str, str]:
    """Take host and port apart; either may be empty."""
    if rest.isascii() and rest.isdigit():
        return "", rest
    if rest.startswith("["):
        host, closed, behind = rest[1:].partition("]")
        if not closed or (behind and not behind.startswith(":")) or not _is_ipv6(host):
            raise BadAddressError(text, "an IPv6 address is written as [::1]:5100")
        return host, _behind_colon(text, behind)
    if rest.count(":") > 1:
        last = rest.rpartition(":")[2]
        # ::1:5100 is an address of its own, but hardly ever meant.
        if not _is_ipv6(rest) or (last.isdigit() and len(last) > 3):
            raise BadAddressError(text, "an IPv6 address is written as [::1]:5100")
        return rest, ""
    host, colon, port_text = rest.partition(":")
    if not _is_name(host):
        raise BadAddressError(text, f"{host!r} is no name of a host")
    return host, _behind_colon(text, colon + port_text)


def _behind_colon(text: str, port: str) -> str:
    if port == ":":
        raise BadAddressError(text, "the port behind the colon is missing")
    return port.removeprefix(":")


def _is_ipv6(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).version == 6
    except ValueError:
        return False


def _is_name(host: str) -> bool:
    """Whether a resolver may be asked for it; empty stands for this machine."""
    return all(character.isalnum() or character in "-._" for character in host)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= PORT_MAX


def _port(text: str, port_text: str) -> int:
    number = int(port_text) if _is_port(port_text) else 0
    if not number:
        raise BadAddressError(text, f"a port is a number from 1 to {PORT_MAX}, not {port_text!r}")
    return number
