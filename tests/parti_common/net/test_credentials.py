from datetime import timedelta
from itertools import pairwise
from pathlib import Path

import grpc.aio
import pytest

from parti_common.net.credentials import (
    CredentialsError,
    Role,
    caller_from_names,
    ends_trust,
    load_credentials,
    needs_redial,
)
from parti_operator.pki.certificates import authorities_of
from tests.support.cert_manager import MEMBERS, CertManager, write
from tests.support.certificates import CLUSTER, authority, folder


def test_loading_reads_the_cluster_name(tmp_path: Path) -> None:
    found = load_credentials(folder(tmp_path, authority()))
    assert found.cluster == CLUSTER
    assert found.channel is found.channel


def test_only_another_ca_or_mode_needs_new_connections(tmp_path: Path) -> None:
    old, new = authority(), authority()
    both = old.certificate + new.certificate
    steps = [(old, b""), (old, b""), (old, both), (new, both), (new, b"")]
    loaded = [load_credentials(folder(tmp_path, ca, trusted=trusted)) for ca, trusted in steps]
    changes = list(pairwise([None, *loaded, None, None]))
    assert [needs_redial(*each) for each in changes] == [1, 0, 0, 1, 1, 1, 0]
    assert [ends_trust(*each) for each in changes] == [1, 0, 0, 0, 1, 1, 0]


def test_an_expired_certificate_is_loaded(tmp_path: Path) -> None:
    """A cluster that was off for long must start, so that it can receive new certificates."""
    load_credentials(folder(tmp_path, authority(), days=1, made_ago=timedelta(days=3)))


@pytest.mark.parametrize(
    ("file", "content", "said"),
    [
        ("tls.crt", b"", "empty"),
        ("tls.key", None, "No such file"),
        ("ca.crt", b"hello", "no certificates in PEM"),
        ("tls.key", "-----BEGIN".encode("utf-16"), "PEM"),
        ("tls.key", "of another", "do not match"),
        ("ca.crt", "of another", "does not verify"),
    ],
)
def test_unusable_files_are_refused_with_the_cause(
    tmp_path: Path, file: str, content: bytes | str | None, said: str
) -> None:
    good = folder(tmp_path / "good", authority())
    other = folder(tmp_path / "other", authority())
    if content is None:
        (good / file).unlink()
    else:
        (good / file).write_bytes(
            (other / file).read_bytes() if isinstance(content, str) else content
        )
    with pytest.raises(CredentialsError, match=said):
        load_credentials(good)


def test_a_chain_without_its_intermediate_ca_is_refused_with_the_remedy(tmp_path: Path) -> None:
    files = CertManager().secrets[MEMBERS]
    leaf, _intermediate = authorities_of(files["tls.crt"])
    for serves in (True, False):
        with pytest.raises(CredentialsError, match="append intermediate CAs"):
            load_credentials(write(tmp_path, files | {"tls.crt": leaf}), serves=serves)


def test_half_a_certificate_is_refused(tmp_path: Path) -> None:
    good = folder(tmp_path, authority())
    whole = (good / "tls.crt").read_bytes()
    (good / "tls.crt").write_bytes(whole[: len(whole) // 2])
    with pytest.raises(CredentialsError, match="cannot be read"):
        load_credentials(good)


@pytest.mark.parametrize(
    ("dns", "uris", "role"),
    [
        ([CLUSTER], [f"parti://{CLUSTER}/member"], Role.MEMBER),
        (["other"], ["parti://other/member"], None),
        ([], ["parti:///operator"], Role.OPERATOR),
        ([], [f"parti://{CLUSTER}/Admin"], Role.ADMIN),
        ([CLUSTER], ["parti:///reader"], Role.READER),
        ([CLUSTER], [], Role.OPERATOR),  # issued by a user or by another CA
        ([CLUSTER], ["spiffe://somebody/else"], Role.OPERATOR),
        ([CLUSTER], ["parti:///emperor"], None),
        (["other"], [], None),
        ([], [], None),
    ],
)
def test_certificate_names_determine_the_role(
    dns: list[str], uris: list[str], role: Role | None
) -> None:
    assert caller_from_names(dns, uris, CLUSTER).role is role


@pytest.mark.parametrize("file", ["tls.crt", "tls.key", "ca.crt"])
async def test_a_file_saved_on_windows_works_with_grpc_too(tmp_path: Path, file: str) -> None:
    """gRPC has its own TLS library, which the test handshake at load does not exercise."""
    good = folder(tmp_path, authority())
    plain = load_credentials(good)
    (good / file).write_text((good / file).read_text(), encoding="utf-8-sig", newline="\r\n")
    shown = load_credentials(good).channel
    served = grpc.ssl_server_credentials(
        [(plain.key, plain.certificate)], plain.trusted, require_client_auth=True
    )
    server = grpc.aio.server()
    address = f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', served)}"
    options = [("grpc.ssl_target_name_override", CLUSTER), ("grpc.enable_http_proxy", 0)]
    await server.start()
    try:
        async with grpc.aio.secure_channel(address, shown, options) as channel:
            call = channel.unary_unary("/no.Such/Method")(b"", timeout=60)
            assert await call.code() is grpc.StatusCode.UNIMPLEMENTED
    finally:
        await server.stop(None)
