"""Check that gRPC's clients accept the key of a server's certificate. Pure.

OpenSSL accepts more types of keys than gRPC does, so a handshake with `ssl` proves too little. The
sidecar has no X.509 library, so the key's algorithm is read from the certificate's DER.
"""

from typing import Final

_EC: Final = "06072a8648ce3d0201"
# The start of the AlgorithmIdentifier's content, in hexadecimal.
_ACCEPTED: Final = ("06092a864886f70d010101", f"{_EC}06082a8648ce3d030107", f"{_EC}06052b81040022")
_NAMES: Final = {f"{_EC}06052b81040023": "P-521", "06032b6570": "Ed25519"}
_KEY_FIELD: Final = 5  # serial number, signature, issuer, validity and subject precede it
_VERSION_TAG: Final = 0xA0
_LONG_LENGTH: Final = 0x80


def key_fault(certificate: bytes) -> str:
    """Return why gRPC rejects the key of this well-formed DER certificate, or ""."""
    [(_, whole)] = _elements(certificate)
    fields = [content for tag, content in _elements(_elements(whole)[0][1]) if tag != _VERSION_TAG]
    algorithm = _elements(fields[_KEY_FIELD])[0][1].hex()
    if algorithm.startswith(_ACCEPTED):
        return ""
    kind = f"the type {_NAMES[algorithm]}" if algorithm in _NAMES else "an unsupported type"
    return f"the key of tls.crt has {kind}; gRPC needs ECDSA with P-256 or P-384, or RSA"


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and content of each element in a run of DER."""
    found, at = [], 0
    while at < len(der):
        tag, length, at = der[at], der[at + 1], at + 2
        if length >= _LONG_LENGTH:
            end = at + length - _LONG_LENGTH
            length, at = int.from_bytes(der[at:end]), end
        found.append((tag, der[at : at + length]))
        at += length
    return found
