"""The TLS identity that the operator presents to each sidecar."""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

import grpc

from parti_operator.kube.cache import ClusterKey


@dataclass(frozen=True)
class Identity:
    """A client certificate, its key and the CAs to trust, all as PEM."""

    certificate: bytes
    key: bytes
    trusted: bytes
    cluster: str  # the DNS name that the server's certificate must have

    @cached_property
    def channel(self) -> grpc.ChannelCredentials:
        """This identity as gRPC channel credentials."""
        return grpc.ssl_channel_credentials(self.trusted, self.key, self.certificate)


class Identities:
    """Maps admin API addresses to identities. Unknown addresses are dialled in plaintext."""

    def __init__(self) -> None:
        self._by_address: dict[str, tuple[ClusterKey, Identity]] = {}
        self._addresses: dict[ClusterKey, tuple[str, ...]] = {}

    def of(self, address: str) -> Identity | None:
        """Return the identity to present at `address`, or None for plaintext."""
        entry = self._by_address.get(address)
        return entry[1] if entry is not None else None

    def update(self, key: ClusterKey, addresses: Iterable[str], identity: Identity | None) -> None:
        """Replace a cluster's addresses and their identity; None removes them.

        An address that another cluster has taken over in the meantime is left alone.
        """
        for address in self._addresses.pop(key, ()):
            if address in self._by_address and self._by_address[address][0] == key:
                del self._by_address[address]
        if identity is not None:
            self._addresses[key] = tuple(addresses)
            self._by_address.update(dict.fromkeys(self._addresses[key], (key, identity)))
