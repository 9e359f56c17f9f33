"""Who asks at the HTTP port: a program of this machine, or anybody."""

from __future__ import annotations

from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from urllib.parse import urlsplit

from parti_sidecar.http_api.exchange import HttpRequest

_ISTIO_INBOUND = ("127.0.0.6", "::ffff:127.0.0.6")


def is_relayed(peer: str, destination: str) -> bool:
    """Return whether a connection with a loopback source may come from another machine.

    A service mesh's proxy forwards remote connections from a loopback address to the pod's address.
    Istio reserves 127.0.0.6 for this, and can be configured to forward to loopback as well.
    """
    return is_loopback(peer) and (peer in _ISTIO_INBOUND or not is_loopback(destination))


def why_stranger(request: HttpRequest) -> str:
    """Why this peer is not one of this machine; empty if it is."""
    if not is_loopback(request.peer):
        return "only for this machine: ask through the loopback address"
    if request.relayed:
        return "only for this machine: the request came through a proxy or to a public address"
    name = _named_host(request.headers.get("host", ""))
    if name != "localhost" and not is_loopback(name):
        return "the name in the Host header is not of this machine"
    site = request.headers.get("sec-fetch-site", "none")
    if "origin" in request.headers or site not in ("none", "same-origin"):
        return "not for pages of other sites"
    return ""


@lru_cache(16)
def _named_host(header: str) -> str:
    """What the Host header calls this machine."""
    try:
        return urlsplit(f"//{header}").hostname or ""
    except ValueError:  # half an IPv6 address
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
