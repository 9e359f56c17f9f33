"""The certificate of a process and whom it trusts, as files of a folder, and who a caller is.

The folder is laid out like a Secret of Kubernetes: `tls.crt`, `tls.key`, `ca.crt`. What is read is
tried at once in a handshake with itself, in memory: files of which one is old, half written or for
another use are refused before anybody meets them, and the old ones go on serving.

A certificate says by its DNS name which cluster it is of; nobody is judged by an address. An URI
`parti://CLUSTER/ROLE` gives a role, `parti:///ROLE` the same in every cluster of the CA. One that
has the cluster's name and no such URI may do everything: people make it by hand, or have it made.
"""

from __future__ import annotations

import codecs
import hashlib
import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import grpc

CERTIFICATE: Final = "tls.crt"
KEY: Final = "tls.key"
TRUSTED: Final = "ca.crt"

_URI: Final = "parti://"
_FILE_BYTES_MAX: Final = 1 << 20
_NO_CHECK_TIME: Final = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, which `ssl` has no name for
_FLIGHTS_MAX: Final = 10  # of a handshake with itself; it takes four
_PEM: Final = re.compile(
    "-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.ASCII | re.DOTALL
)


class CredentialsError(Exception):
    """The files cannot serve; the text names the folder and the cause."""


class Role(IntEnum):
    """What a caller may do; each may do what stands above it, too."""

    READER = 1
    ADMIN = 2
    MEMBER = 3
    OPERATOR = 4


@dataclass(frozen=True, slots=True)
class Caller:
    """Who is at the other end of a connection. Without TLS nobody knows: `role` is None."""

    name: str
    role: Role | None


@dataclass(frozen=True)
class Credentials:
    """One state of the folder."""

    certificate: bytes
    key: bytes
    trusted: bytes
    cluster: str  # the first DNS name of the certificate, which the others show as well
    expires_unix_s: float
    server: ssl.SSLContext
    client: ssl.SSLContext

    @cached_property
    def anchors(self) -> frozenset[bytes]:
        """The certificates that are trusted, as `chain_of` gives them."""
        found = _PEM.findall(self.trusted.decode("ascii", "ignore"))
        return frozenset(_digest(ssl.PEM_cert_to_DER_cert(each)) for each in found)

    @cached_property
    def channel(self) -> grpc.ChannelCredentials:
        """The same for gRPC, which has no use for contexts."""
        return grpc.ssl_channel_credentials(self.trusted, self.key, self.certificate)


def load_credentials(directory: Path, *, serves: bool = True) -> Credentials:
    """Read the folder. Raises CredentialsError.

    A program that only calls others `serves` nobody, and its certificate need not be good for that.
    """
    before = _read(directory)
    server = _context(ssl.PROTOCOL_TLS_SERVER, directory, before)
    client = _context(ssl.PROTOCOL_TLS_CLIENT, directory, before)
    server.set_alpn_protocols(["h2"])  # gRPC asks for it; streams of frames do not
    server.num_tickets = 0  # every connection shows its certificate
    # Python takes certificate and key from files only: they must still be those that were read.
    if _read(directory) != before:
        raise CredentialsError(f"{directory}: the files are being replaced")
    shown = _handshake(directory, server, client, serves=serves)
    cluster = _cluster_of(shown, serves=serves)
    if not cluster:
        needed = "DNS name" if serves else f"DNS name and no URI {_URI}CLUSTER/ROLE"
        raise CredentialsError(f"{directory}: {CERTIFICATE} has no {needed}")
    expires = ssl.cert_time_to_seconds(shown["notAfter"])
    return Credentials(*before, cluster, expires, server, client)


def _cluster_of(shown: Mapping[str, Any], *, serves: bool) -> str:
    """Of which cluster a certificate is. People's have no DNS name, or they could pose as it."""
    names = shown.get("subjectAltName", ())
    found = [name for kind, name in names if kind == "DNS"]
    if not serves:
        ours = (name for _kind, name in names if name.startswith(_URI))
        found += [name.removeprefix(_URI).partition("/")[0] for name in ours]
    return next(filter(None, found), "")


def chain_of(connection: ssl.SSLObject) -> frozenset[bytes]:
    """Tell through which certificates the other side is trusted."""
    if hasattr(connection, "get_verified_chain"):  # from Python 3.13 on
        return frozenset(map(_digest, connection.get_verified_chain()))
    inner: Any = connection._sslobj  # type: ignore[attr-defined]  # noqa: SLF001 - until then
    der = 2  # `_ssl.ENCODING_DER`
    return frozenset(_digest(each.public_bytes(der)) for each in inner.get_verified_chain() or ())


def _digest(certificate: bytes) -> bytes:
    return hashlib.sha256(certificate).digest()


def caller_of(shown: Mapping[str, Any] | None, cluster: str) -> Caller:
    """Tell who shows this certificate, which the CA has confirmed, to a member of `cluster`."""
    if not shown:
        return Caller("", None)
    names = shown.get("subjectAltName", ())
    return caller_from_names(
        [name for kind, name in names if kind == "DNS"],
        [name for kind, name in names if kind == "URI"],
        cluster,
    )


def caller_from_names(dns: Iterable[str], uris: Iterable[str], cluster: str) -> Caller:
    """Give the highest role that the names of a certificate have in `cluster`."""
    dns, ours = list(dns), [uri for uri in uris if uri.startswith(_URI)]
    roles = [role for uri in ours if (role := _role(uri, cluster)) is not None]
    if not ours and cluster in dns:
        roles = [Role.OPERATOR]
    name = next(iter([*ours, *dns]), "")
    return Caller(name, max(roles, default=None))


def _role(uri: str, cluster: str) -> Role | None:
    of, _, role = uri.removeprefix(_URI).partition("/")
    known = role.upper() in Role.__members__
    return Role[role.upper()] if known and of in ("", cluster) else None


def _read(directory: Path) -> tuple[bytes, bytes, bytes]:
    certificate, key, trusted = (_file(directory / each) for each in (CERTIFICATE, KEY, TRUSTED))
    return certificate, key, trusted


def _file(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise CredentialsError(f"{path}: {error.strerror}") from error
    if not data.strip() or len(data) > _FILE_BYTES_MAX:
        raise CredentialsError(f"{path}: {'too large' if data.strip() else 'empty'}")
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise CredentialsError(f"{path}: is in UTF-16; save it in UTF-8")
    return data.replace(codecs.BOM_UTF8, b"")  # OpenSSL skips the mark, gRPC's library does not


def _context(protocol: Any, directory: Path, files: tuple[bytes, bytes, bytes]) -> ssl.SSLContext:
    """Both sides show a certificate, and nothing older than TLS 1.3 is spoken."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        # Some programs write names in front of the certificates, in any encoding.
        context.load_verify_locations(cadata=files[2].decode("ascii", "ignore"))
    except (ssl.SSLError, ValueError) as error:
        text = f"{directory / TRUSTED}: no certificates in PEM: {error}"
        raise CredentialsError(text) from error
    try:
        context.load_cert_chain(directory / CERTIFICATE, directory / KEY, password=_refuse_password)
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
        text = f"{directory}: {CERTIFICATE} and {KEY} do not fit or cannot be read: {error}"
        raise CredentialsError(text) from error
    return context


def _refuse_password() -> str:
    raise ValueError("the key has a password, and nobody is here to type it")


def _handshake(
    directory: Path, server: ssl.SSLContext, client: ssl.SSLContext, *, serves: bool
) -> dict[str, Any]:
    """Have both sides meet in memory; gives the certificate as others see it.

    Its time is not judged: a cluster whose certificates have run out waits for new ones.
    """
    flags = server.verify_flags, client.verify_flags
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    for context in (server, client):
        context.verify_flags |= ssl.VerifyFlags(_NO_CHECK_TIME)
    client.check_hostname = False  # the name is what is asked for
    if not serves:
        client.verify_mode = ssl.CERT_NONE
    try:
        sides = (
            client.wrap_bio(back, there, server_side=False),
            server.wrap_bio(there, back, server_side=True),
        )
        _complete_handshake(sides)
        shown = sides[1].getpeercert()
    except ssl.SSLError as error:
        use = "both sides" if serves else "clients"
        text = f"{directory}: {TRUSTED} does not confirm {CERTIFICATE} for {use}: {error}"
        raise CredentialsError(text) from error
    finally:
        server.verify_flags, client.verify_flags = flags
        client.verify_mode = ssl.CERT_REQUIRED
        client.check_hostname = True
    assert shown is not None
    return dict(shown)


def _complete_handshake(sides: Iterable[ssl.SSLObject]) -> None:
    sides = tuple(sides)
    for _flight in range(_FLIGHTS_MAX):
        waiting = 0
        for side in sides:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                waiting += 1
        if not waiting:
            return
    raise ssl.SSLError("no end of the handshake")
