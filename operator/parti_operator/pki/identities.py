"""What the operator shows to which sidecars."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

import grpc

from parti_operator.kube.cache import ClusterKey


@dataclass(frozen=True)
class Identity:
    """A certificate, and whom its holder believes; all as PEM."""

    certificate: bytes
    key: bytes
    trusted: bytes
    cluster: str  # the DNS name that the others have to show

    @cached_property
    def channel(self) -> grpc.ChannelCredentials:
        """The same for gRPC."""
        return grpc.ssl_channel_credentials(self.trusted, self.key, self.certificate)


class Identities:
    """By the addresses of admin APIs. What nobody has told is dialled without TLS."""

    def __init__(self) -> None:
        self._by_address: dict[str, tuple[ClusterKey, Identity]] = {}
        self._addresses: dict[ClusterKey, tuple[str, ...]] = {}

    def of(self, address: str) -> Identity | None:
        """What to show there."""
        entry = self._by_address.get(address)
        return entry[1] if entry is not None else None

    def update(self, key: ClusterKey, addresses: Iterable[str], identity: Identity | None) -> None:
        """All pods of a cluster are dialled alike. An address may have been another cluster's."""
        for address in self._addresses.pop(key, ()):
            if address in self._by_address and self._by_address[address][0] == key:
                del self._by_address[address]
        if identity is not None:
            self._addresses[key] = tuple(addresses)
            self._by_address.update(dict.fromkeys(self._addresses[key], (key, identity)))
