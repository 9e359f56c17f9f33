"""An imitation of cert-manager's `selfSigned` and `ca` issuers, which runs the shipped example.

Like cert-manager, it writes the chain without the root into `tls.crt`, the root into `ca.crt` and
a key that is not in PKCS #8. Certificates are not backdated, and have an empty subject unless they
have a `commonName`.
"""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

EXAMPLE = Path(__file__).parents[2] / "examples" / "cert-manager" / "cluster.yaml"
MEMBERS, ADMIN = "orders-members", "orders-admin"
_PEM = serialization.Encoding.PEM
_EXTENDED = {
    "server auth": ExtendedKeyUsageOID.SERVER_AUTH,
    "client auth": ExtendedKeyUsageOID.CLIENT_AUTH,
}


def example(kind: str) -> dict[str, dict]:
    """Return the specs of the example's objects of one kind, by name."""
    documents = yaml.load_all(EXAMPLE.read_text(encoding="utf-8"), yaml.CSafeLoader)
    return {each["metadata"]["name"]: each["spec"] for each in documents if each["kind"] == kind}


class CertManager:
    """Issues the example's Certificates. `secrets` holds the files of each Secret."""

    def __init__(self, now: datetime | None = None) -> None:
        self._issuers, self._certificates = example("Issuer"), example("Certificate")
        self.secrets: dict[str, dict[str, bytes]] = {}
        for name in self._certificates:
            self.issue(name, now)

    def issue(self, name: str, now: datetime | None = None, *, key=None, **changes) -> dict:
        """Issue or renew a Certificate, with `changes` to its spec; return its Secret's files."""
        spec = self._certificates[name] | changes
        key = key or ec.generate_private_key(ec.SECP256R1())
        builder = _builder(spec, key, now or datetime.now(UTC))
        if issuer := self._issuers[spec["issuerRef"]["name"]].get("ca"):
            ca = self.secrets[issuer["secretName"]]
            signer = serialization.load_pem_private_key(ca["tls.key"], None)
            builder = builder.issuer_name(x509.load_pem_x509_certificate(ca["tls.crt"]).subject)
            identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
            signed = builder.add_extension(identifier, critical=False).sign(signer, hashes.SHA256())
            root = ca["ca.crt"]
            chain = signed.public_bytes(_PEM) + ca["tls.crt"].replace(root, b"")
        else:
            signed = builder.issuer_name(_subject(spec)).sign(key, hashes.SHA256())
            root = chain = signed.public_bytes(_PEM)
        files = {"tls.crt": chain, "tls.key": _key_file(key), "ca.crt": root}
        self.secrets[spec["secretName"]] = files
        return files

    def renew(self, now: datetime | None = None) -> None:
        """Renew the intermediate CA with a new key, then the certificates that it signs."""
        for name in ("intermediate", MEMBERS, ADMIN):
            self.issue(name, now)


def write(folder: Path, files: dict[str, bytes]) -> Path:
    """Write a Secret's files into a folder, and return the folder."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return folder


def _subject(spec: dict) -> x509.Name:
    name = spec.get("commonName")
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)] if name else [])


def _builder(spec: dict, key, now: datetime) -> x509.CertificateBuilder:
    is_ca, usages = spec.get("isCA", False), spec.get("usages", ())
    ends = now + timedelta(hours=int(spec["duration"].removesuffix("h")))
    builder = x509.CertificateBuilder(
        None, _subject(spec), key.public_key(), x509.random_serial_number()
    )
    builder = builder.not_valid_before(now).not_valid_after(ends)
    builder = builder.add_extension(x509.BasicConstraints(is_ca, None), critical=True)
    unused = ("content_commitment", "data_encipherment", "key_agreement", "crl_sign")
    usage = x509.KeyUsage(
        digital_signature=True,
        key_encipherment=not usages,
        key_cert_sign=is_ca,
        **dict.fromkeys((*unused, "encipher_only", "decipher_only"), False),
    )
    builder = builder.add_extension(usage, critical=True)
    if is_ca:
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = builder.add_extension(identifier, critical=False)
    if extended := [_EXTENDED[each] for each in usages if each in _EXTENDED]:
        builder = builder.add_extension(x509.ExtendedKeyUsage(extended), critical=False)
    names = [*map(x509.DNSName, spec.get("dnsNames", ()))]
    names += map(x509.UniformResourceIdentifier, spec.get("uris", ()))
    if names:
        alternative = x509.SubjectAlternativeName(names)
        builder = builder.add_extension(alternative, critical="commonName" not in spec)
    return builder


def _key_file(key) -> bytes:
    formats = serialization.PrivateFormat
    is_ec = isinstance(key, ec.EllipticCurvePrivateKey)
    form = formats.TraditionalOpenSSL if is_ec else formats.PKCS8
    return key.private_bytes(_PEM, form, serialization.NoEncryption())
