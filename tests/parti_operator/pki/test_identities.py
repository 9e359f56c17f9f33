"""The TLS identity for each address, and the TLS state that sidecars report."""

from parti_operator.admin_messages import sidecar_seen
from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import SidecarTls
from parti_operator.pki.identities import Identities, Identity
from parti_proto import admin_pb2

ORDERS, STOCK = ClusterKey("shop", "orders"), ClusterKey("shop", "stock")


def identity(cluster: str) -> Identity:
    return Identity(b"certificate", b"key", b"trusted", cluster)


def test_an_address_belongs_to_the_cluster_that_had_it_last() -> None:
    identities, orders, stock = Identities(), identity("orders"), identity("stock")
    identities.update(ORDERS, ["10.0.0.1:5102", "10.0.0.2:5102"], orders)
    identities.update(STOCK, ["10.0.0.2:5102"], stock)  # a new pod reuses an old address
    identities.update(ORDERS, ["10.0.0.3:5102"], orders)
    assert identities.of("10.0.0.1:5102") is None
    assert identities.of("10.0.0.2:5102") is stock
    assert identities.of("10.0.0.3:5102") is orders


def test_an_address_without_an_identity_is_dialled_in_plaintext() -> None:
    identities = Identities()
    identities.update(ORDERS, ["10.0.0.1:5102"], identity("orders"))
    identities.update(ORDERS, ["10.0.0.1:5102"], None)
    assert identities.of("10.0.0.1:5102") is None


def test_a_sidecars_tls_state_is_converted() -> None:
    state = admin_pb2.TlsState(
        mode="prefer", certificate_sha256="a", trusted_sha256="b", plain_connections=2
    )
    reported = sidecar_seen(admin_pb2.Status(tls=state)).tls
    assert reported == SidecarTls("prefer", "a", "b", outdated=False, plain=True)
    assert sidecar_seen(admin_pb2.Status()).tls is None
