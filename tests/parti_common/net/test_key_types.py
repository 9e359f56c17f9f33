"""The sidecar and the operator accept exactly the keys that gRPC's client accepts."""

import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from parti_common.net.credentials import CredentialsError, load_credentials
from parti_operator.pki.certificates import name_of
from parti_operator.pki.user_files import fault_of
from tests.support.cert_manager import MEMBERS, CertManager, write

KEYS = {
    "P-256": (lambda: ec.generate_private_key(ec.SECP256R1()), True),
    "P-384": (lambda: ec.generate_private_key(ec.SECP384R1()), True),
    "RSA": (lambda: rsa.generate_private_key(65_537, 2_048), True),
    "P-521": (lambda: ec.generate_private_key(ec.SECP521R1()), False),
    "Ed25519": (ed25519.Ed25519PrivateKey.generate, False),
}


def grpc_completes_handshake(folder, files):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
    context.set_alpn_protocols(["h2"])
    options = [("grpc.ssl_target_name_override", name_of(files["tls.crt"]))]
    options.append(("grpc.enable_http_proxy", 0))
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)
        address = f"127.0.0.1:{server.getsockname()[1]}"
        credentials = grpc.ssl_channel_credentials(files["ca.crt"])
        with grpc.secure_channel(address, credentials, options) as channel:
            call = channel.unary_unary("/a/b").future(b"", timeout=20)
            with server.accept()[0] as connection, suppress(ssl.SSLError):
                connection.settimeout(20)
                context.wrap_socket(connection, server_side=True).close()
                return True
            call.cancel()
    return False


@pytest.mark.parametrize("kind", KEYS)
def test_a_key_is_refused_by_its_name_if_grpc_cannot_use_it(kind, tmp_path):
    make, is_usable = KEYS[kind]
    now = datetime.now(UTC)
    files = CertManager(now).issue(MEMBERS, now, key=make())
    folder = write(tmp_path, files)
    assert grpc_completes_handshake(folder, files) == is_usable
    load_credentials(folder, serves=False)
    if is_usable:
        assert (load_credentials(folder).certificate, fault_of(files, now)) == (
            files["tls.crt"],
            "",
        )
        return
    assert kind in fault_of(files, now)
    with pytest.raises(CredentialsError, match=kind):
        load_credentials(folder)
