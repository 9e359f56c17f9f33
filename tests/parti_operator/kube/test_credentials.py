"""Requests and watches use the same server, credentials and proxy as `kubectl`."""

import json
import os
import shlex
import socket
import ssl
import sys
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from parti_operator.kube import credentials as access
from parti_operator.kube.api import POD, KubeError
from parti_operator.kube.cache import Cache
from parti_operator.kube.client import connect
from parti_operator.kube.credentials import KubeConfigError, load_access, proxy_for
from parti_operator.kube.watches import Watches

PROXY = "http://localhost:3128"


@pytest.mark.parametrize(
    ("host", "excepted", "goes_by_proxy"),
    [
        ("10.96.0.1:443", "", True),
        ("10.96.0.1:443", "10.96.0.0/12", False),
        ("10.96.0.1:443", "localhost, 10.96.0.0/12 ,.svc", False),
        ("10.96.0.1:443", "192.168.0.0/16", True),
        ("10.96.0.1:443", "10.96.0.1", False),
        ("10.96.0.1:443", "10.96.0.1:6443", True),
        ("[fd00::1]:443", "fd00::/8", False),
        ("[fd00::1]:443", "[fd00::1]:443", False),
        ("api.shop.example", "shop.example", False),
        ("api.shop.example", ".shop.example", False),
        ("api.shop.example", "*.SHOP.example", False),
        ("workshop.example", "shop.example", True),
        ("api.shop.example", "10.0.0.0/nonsense,", True),
        ("api.shop.example", "*", False),
        ("127.0.0.1:6443", "", False),
        ("localhost:6443", "", False),
    ],
)
def test_proxies_and_their_exceptions(host: str, excepted: str, *, goes_by_proxy: bool) -> None:
    url = f"https://{host}"
    for names in (("HTTPS_PROXY", "NO_PROXY"), ("https_proxy", "no_proxy")):
        environ = dict(zip(names, (PROXY, excepted), strict=True))
        assert proxy_for(url, environ) == (PROXY if goes_by_proxy else None)
    assert proxy_for(url, {"HTTP_PROXY": PROXY}) is None, "that is for http://"


def test_a_proxy_may_be_named_without_its_scheme() -> None:
    assert proxy_for("https://a", {"HTTPS_PROXY": "localhost:3128"}) == PROXY


@pytest.fixture
async def server() -> AsyncIterator[tuple[str, list[str]]]:
    """Run a fake API server; yield its URL and the `Authorization` header of each request."""
    headers: list[str] = []

    async def handle(request: web.Request) -> web.Response:
        headers.append(request.headers.get("Authorization", ""))
        return web.json_response({"metadata": {}})

    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", handle)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield f"http://127.0.0.1:{runner.addresses[0][1]}", headers
    await runner.cleanup()


def kubeconfig(folder: Path, server: str, user: dict[str, Any], **cluster: str) -> dict[str, str]:
    path = folder / "kubeconfig"
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": server, **cluster}}],
        "users": [{"name": "test", "user": user}],
    }
    path.write_text(yaml.safe_dump(config))
    return {"KUBECONFIG": str(path)}


async def session_of_watches(environ) -> aiohttp.ClientSession:
    watches = Watches(Cache(str), kinds=(), namespaces=(), on_event=str, environ=environ)
    return (await watches._login()).aiohttp_session


def token_of(configuration) -> str:
    return configuration.api_key["BearerToken"].split()[1]


def user_of(kind: str, folder: Path) -> dict[str, Any]:
    if kind == "token":
        return {"token": "secret"}
    if kind == "tokenFile":
        (folder / "token").write_text("secret\n")
        return {"tokenFile": str(folder / "token")}
    version = "client.authentication.k8s.io/v1"
    credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": "secret"}}
    program = f"print({json.dumps(credential)!r})"
    return {
        "exec": {
            "apiVersion": version,
            "command": sys.executable,
            "args": ["-c", program],
            "interactiveMode": "Never",
        }
    }


async def test_a_server_in_no_proxy_is_reached_directly(
    tmp_path: Path, server: tuple[str, list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The libraries read these variables too, but do not support CIDR ranges in NO_PROXY."""
    url, headers = server
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))  # it does not listen, so it refuses every request
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{proxy.getsockname()[1]}")
        monkeypatch.setenv("no_proxy", "127.0.0.0/8")
        environ = os.environ | kubeconfig(tmp_path, url, user_of("token", tmp_path))
        kube = await connect(lambda *_: None, environ)
        try:
            await kube.get(POD, "shop", "orders-0")
        finally:
            await kube.close()
    assert headers == ["Bearer secret"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("kind", ["token", "tokenFile", "exec"])
async def test_requests_and_watches_carry_the_same_token(
    kind: str, tmp_path: Path, server: tuple[str, list[str]]
) -> None:
    url, headers = server
    environ = kubeconfig(tmp_path, url, user_of(kind, tmp_path))
    kube = await connect(lambda *_: None, environ)
    await kube.get(POD, "shop", "orders-0")
    await kube.close()
    assert headers == ["Bearer secret"]
    async with await session_of_watches(environ) as session, session.get(url):
        assert (headers, session.trust_env) == (["Bearer secret"] * 2, False)


async def test_logins_of_watches_are_equal_until_the_token_changes(tmp_path: Path) -> None:
    environ = kubeconfig(tmp_path, "http://127.0.0.1:1", {"token": "old"})
    watches = Watches(Cache(str), kinds=(), namespaces=(), on_event=str, environ=environ)
    first, second = await watches._login(), await watches._login()
    kubeconfig(tmp_path, "http://127.0.0.1:1", {"token": "new"})
    assert first == second != await watches._login()
    await watches.stop()
    assert second.aiohttp_session.closed


async def test_a_token_that_was_renewed_is_used(
    tmp_path: Path, server: tuple[str, list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    url, headers = server
    kube = await connect(lambda *_: None, kubeconfig(tmp_path, url, user_of("tokenFile", tmp_path)))
    monkeypatch.setattr(access, "TOKEN_AGE_S_MAX", 0)
    (tmp_path / "token").write_text("newer\r\n")
    await kube.get(POD, "shop", "orders-0")
    await kube.close()
    assert headers == ["Bearer newer"]


@pytest.mark.parametrize(("host", "shown"), [("10.96.0.1", "10.96.0.1"), ("fd00::1", "[fd00::1]")])
async def test_in_a_pod_the_api_server_is_found_without_dns(
    host: str, shown: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("SERVICE_TOKEN_FILENAME", "SERVICE_CERT_FILENAME"):
        path = tmp_path / name
        path.write_text("t\n")
        monkeypatch.setattr(access, name, str(path))
    environ = {
        "KUBERNETES_SERVICE_HOST": host,
        "KUBERNETES_SERVICE_PORT": "443",
        "HTTPS_PROXY": PROXY,
        "NO_PROXY": "10.0.0.0/8,fd00::/8",
    }
    found = await load_access(environ)
    assert (found.host, token_of(found), found.proxy) == (f"https://{shown}:443", "t", None)


async def test_the_first_current_context_of_several_kubeconfigs_wins(tmp_path: Path) -> None:
    paths = []
    for port, name in enumerate(("none", "first", "second"), start=1):
        kubeconfig(tmp_path, f"http://127.0.0.1:{port}", {"token": name})
        text = (tmp_path / "kubeconfig").read_text().replace("test", name)
        (tmp_path / name).write_text(text.replace("current-context: none", 'current-context: ""'))
        paths.append(str(tmp_path / name))
    found = await load_access({"KUBECONFIG": os.pathsep.join(paths)})
    assert (found.host, token_of(found)) == ("http://127.0.0.1:2", "first")


@pytest.mark.parametrize(
    ("content", "cause"),
    [(b"", "empty"), (b"token: [secret", "not YAML"), ("a: b".encode("utf-16"), "UTF-8")],
)
async def test_an_unreadable_kubeconfig_is_refused_with_the_cause(
    tmp_path: Path, content: bytes, cause: str
) -> None:
    (tmp_path / "config").write_bytes(content)
    with pytest.raises(KubeConfigError, match=cause):
        await load_access({"KUBECONFIG": str(tmp_path / "config")})


@pytest.mark.parametrize("place", ["config", "work"])
async def test_a_relative_command_is_found_beside_the_kubeconfig_or_in_the_cwd(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("config", "work"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "work")
    user = user_of("exec", tmp_path)
    user["exec"]["command"] = "./login"
    (tmp_path / place / "login").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
    (tmp_path / place / "login").chmod(0o755)
    environ = kubeconfig(tmp_path / "config", "http://127.0.0.1:1", user)
    assert token_of(await load_access(environ)) == "secret"


def certificate(name, key, issuer, issuer_key, *extensions):
    """Return a certificate that has no key identifiers and no other extensions than these."""
    now, day = datetime.now(UTC), timedelta(days=1)
    names = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, name))
    builder = x509.CertificateBuilder(*names, key.public_key(), 1, now - day, now + day)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(issuer_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@pytest.fixture
async def named_server(tmp_path: Path) -> AsyncIterator[str]:
    """Run a TLS server for `api.example`, with the CAs `intermediate.crt` and `root.crt`."""
    root, middle, own, other = (ec.generate_private_key(ec.SECP256R1()) for _ in range(4))
    is_ca = x509.BasicConstraints(ca=True, path_length=None)
    for name, key, issuer in (
        ("root", root, root),
        ("intermediate", middle, root),
        ("other", other, other),
    ):
        subject = "root" if key is issuer else name
        (tmp_path / f"{name}.crt").write_bytes(certificate(subject, key, "root", issuer, is_ca))
    named = x509.SubjectAlternativeName([x509.DNSName("api.example")])
    chain = certificate("api", own, "intermediate", middle, named)
    chain += (tmp_path / "intermediate.crt").read_bytes()
    form = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "server.pem").write_bytes(
        chain + own.private_bytes(serialization.Encoding.PEM, *form)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    runner = web.AppRunner(web.Application(), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    yield f"https://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


async def test_watches_check_the_certificate_for_the_tls_server_name(
    tmp_path: Path, named_server: str
) -> None:
    async def ask(name: str) -> int:
        cluster = {"certificate-authority": "root.crt", "tls-server-name": name}
        environ = kubeconfig(tmp_path, named_server, {"token": "secret"}, **cluster)
        async with await session_of_watches(environ) as session, session.get(named_server) as got:
            return got.status

    with pytest.raises(aiohttp.ClientConnectorCertificateError, match=r"other\.example"):
        await ask("other.example")
    assert await ask("api.example") == 404


@pytest.mark.parametrize("flags", [0, ssl.VERIFY_X509_STRICT], ids=["lenient", "strict"])
@pytest.mark.parametrize(
    ("trusted", "name", "answer"),
    [
        ("root.crt", "api.example", "Not Found"),
        ("intermediate.crt", "api.example", "Not Found"),
        ("other.crt", "api.example", "CERTIFICATE_VERIFY_FAILED"),
        ("root.crt", "other.example", "not valid for 'other.example'"),
    ],
)
async def test_the_cas_that_kubectl_accepts_are_accepted(
    tmp_path, named_server, monkeypatch, *, flags, trusted, name, answer
):
    default = ssl.create_default_context

    def of_that_python(*arguments, **options):
        context = default(*arguments, **options)
        context.verify_flags |= flags
        return context

    monkeypatch.setattr(ssl, "create_default_context", of_that_python)
    cluster = {"certificate-authority": trusted, "tls-server-name": name}
    environ = kubeconfig(tmp_path, named_server, {"token": "secret"}, **cluster)
    kube = await connect(lambda *_: None, environ)
    with pytest.raises(KubeError) as refused:
        await kube.get(POD, "shop", "a")
    await kube.close()
    assert answer in str(refused.value)
    async with await session_of_watches(environ) as session:
        with pytest.raises(aiohttp.ClientError) as failed:
            await session.get(named_server, raise_for_status=True)
    assert answer in str(failed.value)
