"""Decide whether an HTTP request comes from a program on this machine."""

from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from urllib.parse import urlsplit

from parti_server.http.exchange import HttpRequest

_ISTIO_INBOUND = ("127.0.0.6", "::ffff:127.0.0.6")


def is_relayed(peer: str, destination: str) -> bool:
    """Return whether a connection with a loopback source may come from another machine.

    A service mesh's proxy forwards remote connections from a loopback address to the pod's address.
    Istio reserves 127.0.0.6 for this, and can be configured to forward to loopback as well.
    """
    return is_loopback(peer) and (peer in _ISTIO_INBOUND or not is_loopback(destination))


def why_not_local(request: HttpRequest) -> str:
    """Return why the request does not count as local, or an empty string if it does."""
    if not is_loopback(request.peer):
        return "only for this machine: connect through the loopback address"
    if request.relayed:
        return "only for this machine: the request came through a proxy or to a public address"
    name = _named_host(request.headers.get("host", ""))
    if name != "localhost" and not is_loopback(name):
        return "the Host header must be localhost or a loopback address"
    site = request.headers.get("sec-fetch-site", "none")
    if "origin" in request.headers or site not in ("none", "same-origin"):
        return "requests from pages of other sites are refused"
    return ""


@lru_cache(16)
def _named_host(header: str) -> str:
    """Return the host name in a Host header, or an empty string if it is malformed."""
    try:
        return urlsplit(f"//{header}").hostname or ""
    except ValueError:  # an unclosed IPv6 bracket
        return ""


@lru_cache(16)
def is_loopback(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    return address.is_loopback
