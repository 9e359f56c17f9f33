"""Find the addresses from which the kubelet of this pod's node can call it.

A hook's request can hold no secret, because every reader of pods sees it. So the sidecar tells the
kubelet from other callers by its address. Depending on the network plugin, that is the node's own
address, or the node's address in the pod's network, which is the pod's default gateway.
"""

import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

Address = IPv4Address | IPv6Address
ROUTES = Path("/proc/net")


def kubelet_addresses(node_addresses: str) -> frozenset[Address]:
    """Return the given addresses, which commas separate, and the default gateways."""
    given = (address_of(text.strip()) for text in node_addresses.split(","))
    return frozenset(each for each in (*given, *_default_gateways()) if each is not None)


def address_of(text: str) -> Address | None:
    """Return an IP address without its IPv6 mapping or scope; None if the text is none."""
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address


def _default_gateways() -> Iterator[Address]:
    for _, destination, gateway, _, _, _, _, mask, *_ in _rows("route")[1:]:
        if not int(destination, 16) and not int(mask, 16) and int(gateway, 16):
            yield IPv4Address(int(gateway, 16).to_bytes(4, sys.byteorder))
    for _, prefix_length, _, _, gateway, *_ in _rows("ipv6_route"):
        if not int(prefix_length, 16) and int(gateway, 16):
            yield IPv6Address(int(gateway, 16))


def _rows(table: str) -> list[list[str]]:
    """Return the rows of one of Linux's routing tables; none where it does not exist."""
    with suppress(OSError):
        return [line.split() for line in (ROUTES / table).read_text().splitlines() if line.strip()]
    return []
