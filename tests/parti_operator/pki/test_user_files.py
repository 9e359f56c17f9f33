"""Each fault of a user's TLS Secret has its own message, and usable chains have none."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from parti_operator.pki.certificates import KeyPair, authorities_of, issue
from parti_operator.pki.user_files import fault_of
from tests.support.cert_manager import MEMBERS, CertManager

NOW = datetime(2030, 1, 1, tzinfo=UTC)
PEM, PKCS8 = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
GOOD, OTHER = CertManager(NOW).secrets[MEMBERS], CertManager(NOW).secrets[MEMBERS]
LEAF, INTERMEDIATE = authorities_of(GOOD["tls.crt"])
LOCKED = ec.generate_private_key(ec.SECP256R1()).private_bytes(
    PEM, PKCS8, serialization.BestAvailableEncryption(b"password")
)


def issued(*, intermediate: dict | None = None, **changes) -> dict[str, bytes]:
    issuer = CertManager(NOW - timedelta(days=1))
    issuer.issue("intermediate", NOW - timedelta(days=1), **(intermediate or {}))
    return issuer.issue(MEMBERS, **{"now": NOW, **changes})


USABLE = {
    "a chain": {},
    "the root in both files": {"tls.crt": GOOD["tls.crt"] + GOOD["ca.crt"]},
    "the intermediate in ca.crt": {"tls.crt": LEAF, "ca.crt": INTERMEDIATE + GOOD["ca.crt"]},
    "only the intermediate in ca.crt": {"ca.crt": INTERMEDIATE},
    "two roots": {"ca.crt": OTHER["ca.crt"] + GOOD["ca.crt"]},
    "CRLF": {name: content.replace(b"\n", b"\r\n") for name, content in GOOD.items()},
    "text before the blocks": {"tls.crt": "subject=Müller\n".encode("latin-1") + GOOD["tls.crt"]},
    "no extended usages": issued(usages=[]),
    "P-384": issued(key=ec.generate_private_key(ec.SECP384R1())),
    "RSA": issued(key=rsa.generate_private_key(65_537, 2_048)),
}
FAULTS = {
    "ca.crt is missing": {"ca.crt": b""},
    "tls.key is missing": {"tls.key": b"\n"},
    "no certificates in PEM": {"tls.crt": LEAF.decode().encode("utf-16")},
    "tls.crt holds no certificates": {"tls.crt": LEAF[:200]},
    "ca.crt holds no certificates": {"ca.crt": GOOD["tls.key"]},
    "no private key": {"tls.key": LEAF},
    "password": {"tls.key": LOCKED},
    "Ed25519": issued(key=ed25519.Ed25519PrivateKey.generate()),
    "P-521": issued(key=ec.generate_private_key(ec.SECP521R1())),
    "not the key of the certificate": {"tls.key": OTHER["tls.key"]},
    "begins with a CA": {"tls.crt": INTERMEDIATE + LEAF},
    "no DNS name": issued(dnsNames=[], commonName="orders"),
    "'client auth'": issued(usages=["server auth"]),
    "'server auth'": issued(usages=["client auth"]),
    "tls.crt expired at 2029-12-31T23": issued(now=NOW - timedelta(hours=2), duration="1h"),
    "not valid before 2030-01-01T01": issued(now=NOW + timedelta(hours=1)),
    "intermediate CA' expired": issued(intermediate={"duration": "1h"}),
    "intermediate CA' is in neither": {"tls.crt": LEAF},
    "root CA' is in neither": {"ca.crt": OTHER["ca.crt"]},
    "not in ca.crt": {"tls.crt": GOOD["tls.crt"] + GOOD["ca.crt"], "ca.crt": OTHER["ca.crt"]},
    "does not verify the chain": issued(intermediate={"isCA": False}),
}


@pytest.mark.parametrize("name", USABLE)
def test_usable_files_have_no_fault(name: str) -> None:
    assert fault_of(GOOD | USABLE[name], NOW) == ""


@pytest.mark.parametrize("cause", FAULTS)
def test_each_fault_is_named(cause: str) -> None:
    assert cause in fault_of(GOOD | FAULTS[cause], NOW)


def test_a_certificate_directly_from_a_root_without_extensions_stays_usable() -> None:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=old")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1).not_valid_before(NOW)
    root = builder.not_valid_after(NOW + timedelta(days=1)).sign(key, hashes.SHA256())
    ca = KeyPair(
        root.public_bytes(PEM), key.private_bytes(PEM, PKCS8, serialization.NoEncryption())
    )
    leaf = issue(ca, NOW, dns=["orders"])
    files = {"tls.crt": leaf.certificate, "tls.key": leaf.key, "ca.crt": ca.certificate}
    assert fault_of(files, NOW) == ""
