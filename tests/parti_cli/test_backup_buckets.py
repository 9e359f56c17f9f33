"""Backups at URLs: against a real S3 server, and a server that refuses all three providers."""

from __future__ import annotations

import gzip
import json
import os
import secrets
import ssl
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import StreamRequestHandler

import pytest

from parti_common.backups import locations
from parti_common.formats.backups import BackupError, encode_backup
from tests.parti_cli.test_backup import FILE, NAME, SUMMARY, SavingCluster, backup_of
from tests.support.s3 import BUCKET, SECRET_KEY, point_clients_at, running_s3

pytestmark = pytest.mark.timeout(300)
CLOSED = "http://127.0.0.1:1"


@pytest.fixture
def cluster():
    return SavingCluster()


@pytest.fixture(autouse=True)
def _static_credentials(monkeypatch):
    point_clients_at(CLOSED, monkeypatch)


@pytest.fixture(scope="module")
def server():
    with running_s3() as running:
        yield running


class Prefix:
    """A directory of the bucket that one test uses."""

    def __init__(self, server):
        self.server = server
        self.path = f"{secrets.token_hex(4)}/shop orders"
        self.url = f"s3://{BUCKET}/{self.path}"

    def fill(self, *files):
        for name, data in files:
            self.server.store().put(f"{self.path}/{name}", data)
        return dict(files)

    def objects(self):
        return self.server.objects(self.path)


@pytest.fixture
def s3(server, monkeypatch):
    point_clients_at(server.endpoint, monkeypatch)
    return Prefix(server)


@pytest.mark.external
def test_a_backup_is_saved_shown_and_pruned_beside_another_clusters(run, s3):
    stay = s3.fill(backup_of("lost", 2020), backup_of("old", 2023), (f"deeper/{NAME}", FILE))
    s3.fill(backup_of("old", 2021), backup_of("old", 2022))
    saved = run("backup", "save", "--keep", "2", s3.url, "-o", "json")
    assert json.loads(saved.stdout)["file"] == f"{s3.url}/{NAME}"
    assert s3.objects() == {**stay, NAME: FILE}
    doubled = s3.url.replace("/shop", "//shop")
    for url in (s3.url, f"{s3.url}/", f"{s3.url}/{NAME}", s3.url.replace("s3:", "S3:"), doubled):
        assert run("backup", "show", url, "-o", "json").stdout == saved.stdout
    assert "cluster lost" in run("backup", "show", s3.url).stderr


@pytest.mark.external
@pytest.mark.parametrize(
    ("name", "data", "cause"),
    [
        ("nightly.gz", gzip.compress(FILE), ""),
        ("nightly", FILE, ""),
        ("cut.backup", FILE[:-1], "truncated"),
    ],
    ids=["gzipped", "without an ending", "truncated"],
)
def test_a_named_object_is_read_or_refused(run, s3, name, data, cause):
    s3.fill((name, data))
    result = run("backup", "show", f"{s3.url}/{name}")
    assert (result.exit_code, cause in result.stderr) == (1 if cause else 0, True)
    assert not locations.is_empty(f"{s3.url}/{name}")


@pytest.mark.external
def test_an_upload_that_fails_in_the_middle_replaces_and_prunes_nothing(
    run, cluster, s3, monkeypatch
):
    before = s3.fill(backup_of("old", 2020), ("named.backup", FILE))
    cluster.sent = b"".join(encode_backup(SUMMARY, [os.urandom(3 << 20)]))
    with monkeypatch.context() as patch:
        patch.setattr(s3.server, "cut_after_bytes", 2 << 20)
        for target in (["--keep", "1", s3.url], [f"{s3.url}/named.backup"]):
            cuts, result = s3.server.cuts, run("backup", "save", *target)
            assert (result.exit_code, s3.server.cuts > cuts) == (1, True)
            assert f"cannot write {s3.url}/" in result.stderr
    assert s3.objects() == before
    assert run("backup", "save", "--keep", "1", s3.url).exit_code == 0
    assert s3.objects() == {"named.backup": FILE, NAME: cluster.sent}


@pytest.mark.external
def test_only_a_prefix_that_can_be_listed_and_has_no_data_is_empty(s3, monkeypatch):
    assert locations.is_empty(s3.url)
    s3.fill((NAME, FILE))
    assert not locations.is_empty(s3.url)
    assert not locations.is_empty(s3.url.rpartition("/")[0])
    s3.server.store().delete(f"{s3.path}/{NAME}")
    assert locations.is_empty(s3.url)
    with pytest.raises(BackupError, match="NoSuchBucket"):
        locations.is_empty("s3://misspelt/orders")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(BackupError, match="SignatureDoesNotMatch"):
        locations.is_empty(s3.url)


@pytest.mark.external
def test_a_real_cluster_is_restored_from_a_bucket(s3, tmp_path):
    program = Path(sys.executable).with_name("parti")

    def parti(*arguments):
        command = [program, *arguments]
        environment = os.environ | {"PARTI_DEV_DIR": str(tmp_path / "dev")}
        return subprocess.check_output(command, env=environment, text=True, timeout=120)

    up, within = ("dev", "up", "-n", "1", "--set", "lease_ttl_ms=8000"), ("dev", "run", "--")
    try:
        parti(*up, "--partitions", "4")
        parti(*within, program, "kv", "put", "precious", "17")
        parti(*within, program, "backup", "save", s3.url)
        parti("dev", "down", "--wipe")
        parti(*up, "--restore", s3.url)
        assert parti(*within, program, "kv", "get", "precious").strip() == "17"
    finally:
        parti("dev", "down", "--wipe")


class Refusing(BaseHTTPRequestHandler):
    """Refuses every request, and repeats its URL and its credentials, as real servers do."""

    def refuse(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        echo = f"{self.path} {self.headers}".replace("&", "&amp;")
        body = f"<Error><Code>Denied</Code><Message>not {SECRET_KEY}</Message><R>{echo}</R></Error>"
        self.send_response(403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_PUT = refuse  # noqa: N815

    def log_message(self, *_):
        pass


@contextmanager
def serving(handler, tls=None):
    """Run an HTTP server on loopback, and yield its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as http:
        if tls is not None:
            http.socket = tls.wrap_socket(http.socket, server_side=True)
        threading.Thread(target=http.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{http.server_port}"
        finally:
            http.shutdown()


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_a_refusal_names_its_cause_without_credentials(run, monkeypatch, scheme):
    with serving(Refusing) as endpoint:
        point_clients_at(endpoint, monkeypatch)
        results = [run("backup", verb, f"{scheme}://bucket/orders") for verb in ("save", "show")]
    for result in results:
        assert (result.exit_code, "403 Forbidden: (Denied)" in result.stderr) == (1, True)
        for secret in (SECRET_KEY, "Signature", "SharedKey", "?"):
            assert secret not in result.stderr


class WithoutRanges(BaseHTTPRequestHandler):
    """Answers every GET with status 200 and a whole backup, even if it asks for a range."""

    data = b"".join(encode_backup(SUMMARY, [bytes(100_000)]))

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.data)))
        self.end_headers()
        self.wfile.write(self.data)

    def log_message(self, *_):
        pass


def test_the_beginning_of_a_backup_is_read_from_a_server_that_ignores_ranges(monkeypatch):
    with serving(WithoutRanges) as endpoint:
        point_clients_at(endpoint, monkeypatch)
        beginning = locations.locate("s3://bucket/a").directory.open(NAME, 20_000).read()
    assert beginning == WithoutRanges.data[:20_000]


@pytest.mark.parametrize(
    ("scheme", "name", "value"),
    [
        ("s3", "AWS_USE_DUALSTACK_ENDPOINT", "false"),
        ("gs", "GOOGLE_API_USE_MTLS_ENDPOINT", "auto"),
    ],
)
def test_a_switch_of_another_client_is_not_taken_for_an_endpoint(
    run, monkeypatch, scheme, name, value
):
    with serving(Refusing) as endpoint:
        point_clients_at(endpoint, monkeypatch)
        monkeypatch.setenv(name, value)
        assert "403 Forbidden" in run("backup", "show", f"{scheme}://bucket/{NAME}").stderr


def test_a_private_ca_is_trusted_only_if_a_variable_names_it(run, monkeypatch, tmp_path):
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3"
    request += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    command = [*request.split(), "-out", certificate, "-keyout", key]
    subprocess.run(command, check=True, capture_output=True, timeout=60)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)

    def show(**variables):
        with monkeypatch.context() as patch:
            for name, path in variables.items():
                patch.setenv(name, str(path))
            return run("backup", "show", f"s3://bucket/{NAME}")

    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    with serving(WithoutRanges, tls) as endpoint:
        point_clients_at(endpoint, monkeypatch)
        assert "name its file in AWS_CA_BUNDLE" in show().stderr
        assert show(AWS_CA_BUNDLE=certificate).exit_code == 0
        assert show(SSL_CERT_FILE=certificate).exit_code == 0
        assert "check SSL_CERT_FILE" in show(SSL_CERT_FILE=tmp_path / "missing").stderr


def test_https_to_a_server_without_tls_is_explained(run, monkeypatch):
    class Plain(StreamRequestHandler):
        def handle(self):
            self.request.recv(1 << 16)
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with serving(Plain) as endpoint:
        point_clients_at(endpoint.replace("http:", "https:"), monkeypatch)
        assert "does not speak TLS" in run("backup", "show", "s3://bucket/a").stderr


@pytest.mark.parametrize(
    ("url", "variables", "cause"),
    [
        ("s3://bucket/a", {}, "Connection refused"),
        (
            "s3://bucket/a",
            {"AWS_SECRET_ACCESS_KEY": "hunter2\n"},
            "AWS_SECRET_ACCESS_KEY begins or",
        ),
        ("s3://bucket/a", {"AWS_ENDPOINT_URL": "127.0.0.1:1"}, "AWS_ENDPOINT_URL must begin"),
        ("s3://bucket/a", {"AWS_CA_BUNDLE": "/no/ca.crt"}, "AWS_CA_BUNDLE names /no/ca.crt"),
        ("s3://bucket/a", {"AWS_ACCESS_KEY_ID": "bucket"}, f"{CLOSED}/bucket"),
        ("s3://key:hunter2@bucket/a", {}, "s3://BUCKET/PATH"),
        ("az://bucket/a?sig=hunter2", {}, "az://BUCKET/PATH"),
        ("https://127.0.0.1:1/a?sig=hunter2", {}, "not with https://"),
    ],
)
def test_a_mistake_is_named_without_the_secret(run, monkeypatch, url, variables, cause):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    result = run("backup", "show", url)
    assert (result.exit_code, cause in result.stderr, "hunter2" in result.stderr) == (
        1,
        True,
        False,
    )


def test_a_missing_extra_is_named(run, monkeypatch):
    monkeypatch.delitem(sys.modules, "parti_common.backups.buckets", raising=False)
    monkeypatch.setitem(sys.modules, "obstore.exceptions", None)
    assert "parti[object-storage]" in run("backup", "show", "s3://bucket/a").stderr
