"""Certificate folders for tests, issued in the same way as the operator's."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from parti_operator.pki.certificates import KeyPair, issue, make_authority

CLUSTER = "shop-peers.default.svc"


def authority(name: str = "parti") -> KeyPair:
    return make_authority(name, datetime.now(UTC))


def folder(
    path: Path,
    ca: KeyPair,
    *,
    dns: str = CLUSTER,
    role: str = "member",
    days: int = 90,
    made_ago: timedelta = timedelta(0),
    trusted: bytes = b"",
    mode: str = "",
) -> Path:
    """Write the files of a `tls_dir`. An empty `role` gives a certificate without parti's names."""
    path.mkdir(exist_ok=True, parents=True)
    uris = [f"parti://{dns if role == 'member' else ''}/{role}"] if role else []
    made = issue(ca, datetime.now(UTC) - made_ago, dns=[dns], uris=uris, days=days)
    (path / "tls.key").write_bytes(made.key)
    (path / "tls.crt").write_bytes(made.certificate)
    (path / "ca.crt").write_bytes(trusted or ca.certificate)
    if mode:
        (path / "mode").write_text(mode)
    return path


def servers_only(ca: KeyPair) -> KeyPair:
    """Return a certificate that is valid for servers but not for clients."""
    now, key = datetime.now(UTC), ec.generate_private_key(ec.SECP256R1())
    authority_key = serialization.load_pem_private_key(ca.key, None)
    assert isinstance(authority_key, ec.EllipticCurvePrivateKey)
    made = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([]))
        .issuer_name(x509.load_pem_x509_certificate(ca.certificate).subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(CLUSTER)]), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(authority_key, hashes.SHA256())
    )
    pem, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    secret = key.private_bytes(pem, form, serialization.NoEncryption())
    return KeyPair(made.public_bytes(pem), secret)
