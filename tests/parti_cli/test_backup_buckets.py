"""Backups at URLs: against an S3 server, Azurite, and servers that refuse requests."""

import gzip
import itertools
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
from urllib.parse import parse_qsl, urlsplit

import pytest

from parti_cli.commands import backup as command
from parti_common.backups import locations
from parti_common.formats.backups import BackupError, encode_backup
from tests.parti_cli.sample_backups import FILE, NAME, SUMMARY, SavingCluster, backup_of
from tests.support.s3 import BUCKET, SECRET_KEY, point_clients_at, running_azure, running_s3

pytestmark = pytest.mark.timeout(300)
CLOSED = "http://127.0.0.1:1"


@pytest.fixture
def cluster():
    return SavingCluster()


@pytest.fixture(autouse=True)
def _static_credentials(monkeypatch):
    point_clients_at(CLOSED, monkeypatch)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(command, "LISTED_WITHIN_S", 0)


@pytest.fixture(scope="module")
def server():
    with running_s3() as running:
        yield running


@pytest.fixture(scope="module")
def azurite():
    with running_azure() as running:
        yield running


class Prefix:
    """A directory of the bucket that one test uses."""

    def __init__(self, server, name="shop orders"):
        self.server = server
        self.path = f"{secrets.token_hex(4)}/{name}"
        self.url = f"{server.scheme}://{BUCKET}/{self.path}"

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


@pytest.fixture(params=["server", "azurite"])
def bucket(request, monkeypatch):
    server = request.getfixturevalue(request.param)
    point_clients_at(server.endpoint, monkeypatch)
    return Prefix(server)


@pytest.mark.external
def test_a_backup_is_saved_shown_and_pruned_beside_another_clusters(run, bucket):
    stay = bucket.fill(backup_of("lost", 2020), backup_of("old", 2023), (f"deeper/{NAME}", FILE))
    bucket.fill(backup_of("old", 2021), backup_of("old", 2022))
    saved = run("backup", "save", "--keep", "2", bucket.url, "-o", "json")
    assert json.loads(saved.stdout)["file"] == f"{bucket.url}/{NAME}"
    assert bucket.objects() == {**stay, NAME: FILE}
    doubled = bucket.url.replace("/shop", "//shop")
    for url in (
        bucket.url,
        f"{bucket.url}/",
        f"{bucket.url}/{NAME}",
        bucket.url[:2].upper() + bucket.url[2:],
        doubled,
    ):
        assert run("backup", "show", url, "-o", "json").stdout == saved.stdout
    assert "cluster lost" in run("backup", "show", bucket.url).stderr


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
def test_a_named_object_is_read_or_refused(run, bucket, name, data, cause):
    bucket.fill((name, data))
    result = run("backup", "show", f"{bucket.url}/{name}")
    assert (result.exit_code, cause in result.stderr) == (1 if cause else 0, True)
    assert not locations.is_empty(f"{bucket.url}/{name}")


@pytest.mark.external
@pytest.mark.parametrize("name", ["50%", "a%20b", "Zoë+#1", "[a]~*", "a.backup/", "a//b"])
def test_saving_and_restoring_mean_the_same_directory(run, bucket, name):
    url = Prefix(bucket.server, name).url
    assert locations.is_empty(url)
    saved = run("backup", "save", "--keep", "1", url, "-o", "json")
    assert not locations.is_empty(url)
    assert locations.read(url).data == locations.read(json.loads(saved.stdout)["file"]).data == FILE


@pytest.mark.external
@pytest.mark.parametrize(
    ("suffix", "data", "cause"),
    [("", b"", ""), ("", b"notes", "truncated|not a parti"), (f"/{NAME}", b"", "truncated")],
    ids=["a folder", "a foreign object", "an empty backup"],
)
def test_only_a_folder_counts_as_an_empty_directory(bucket, suffix, data, cause):
    bucket.server.store().put(bucket.path + suffix, data)
    assert locations.is_empty(bucket.url) == (not cause)
    with pytest.raises(BackupError, match=cause or "has no file"):
        locations.read(bucket.url)


@pytest.mark.external
@pytest.mark.parametrize(
    ("older", "labelled", "warning", "refused"),
    [
        (backup_of("new", 2020, keys=500), True, "", False),
        (backup_of("lost", 2020, keys=500), True, "cluster lost", True),
        (backup_of("new", 2020), False, "BlobArchived", True),  # it may be another cluster's
        (backup_of("lost", 2020, keys=500), False, "BlobArchived", True),
    ],
    ids=["own", "foreign", "own of 0.4", "foreign of 0.4"],
)
def test_an_archived_backup_neither_blocks_the_newest_nor_counts_as_absent(
    run, azurite, monkeypatch, tmp_path, older, labelled, warning, refused
):
    point_clients_at(azurite.endpoint, monkeypatch)
    bucket, (name, data) = Prefix(azurite, "orders"), older
    bucket.fill(backup_of("new", 2021), older)
    if labelled:
        (tmp_path / name).write_bytes(data)
        assert run("backup", "copy", str(tmp_path / name), bucket.url).exit_code == 0
    assert azurite.put(f"/{bucket.path}/{name}", "comp", "tier", access_tier="Archive") == 200
    result = run("backup", "copy", bucket.url, str(tmp_path / "copy.backup"))
    assert (result.exit_code, name in result.stderr) == (refused, bool(warning))
    assert warning in result.stderr
    saved = run("backup", "save", "--keep", "1", bucket.url)
    assert (saved.exit_code, "cannot identify" in saved.stderr) == (0, not labelled)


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


class Strict(BaseHTTPRequestHandler):
    """An S3 bucket without bulk deletion, whose rules a test sets in a subclass."""

    objects: dict
    denial = "AccessDenied"  # the code of a 403
    forbidden = ()  # names that cannot be read, and prefixes that cannot be listed
    checksum = False  # whether an upload must have one, or must not
    listings = iter(())  # the statuses of the next listings, which have no rows
    unlisted = ()  # names that no listing has yet

    def reply(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def do_GET(self):
        url = urlsplit(self.path)
        name, prefix = url.path[len("/bucket/") :], dict(parse_qsl(url.query)).get("prefix", "")
        if (name or prefix) in self.forbidden:
            self.reply(403, f"<Error><Code>{self.denial}</Code></Error>".encode())
        elif name:
            self.reply(200 if name in self.objects else 404, self.objects.get(name, b""))
        elif status := next(self.listings, None):
            self.reply(status, b"<ListBucketResult></ListBucketResult>")
        else:
            rows = "".join(
                f"<Contents><Key>{key}</Key><Size>{len(data)}</Size>"
                "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                for key, data in self.objects.items()
                if key.startswith(prefix) and key not in self.unlisted
            )
            self.reply(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())

    do_HEAD = do_GET  # noqa: N815

    def do_PUT(self):
        data = self.rfile.read(int(self.headers["Content-Length"]))
        if accepted := ("x-amz-checksum-sha256" in self.headers) == self.checksum:
            self.objects[self.path.removeprefix("/bucket/")] = data
        self.reply(200 if accepted else 400)

    def do_DELETE(self):
        del self.objects[self.path.removeprefix("/bucket/")]
        self.reply(204)

    def log_message(self, *_):
        pass


@contextmanager
def strict(monkeypatch, files=(), **rules):
    """Serve these files in `s3://bucket/a`, and yield all objects."""
    objects = {f"a/{name}": data for name, data in files}
    with serving(type("Bucket", (Strict,), {"objects": objects, **rules})) as endpoint:
        point_clients_at(endpoint, monkeypatch)
        yield objects


@pytest.mark.parametrize("checksum", [True, False], ids=["Object Lock", "no checksums"])
def test_a_backup_is_saved_and_pruned_as_the_provider_demands(run, monkeypatch, checksum):
    with strict(monkeypatch, [backup_of("old", 2020)], checksum=checksum) as objects:
        assert run("backup", "save", "--keep", "1", "s3://bucket/a").exit_code == 0
    assert objects == {f"a/{NAME}": FILE}


@pytest.mark.parametrize(
    ("newest", "refused"),
    [
        (backup_of("new", 2021, keys=0, revision=10**9), True),
        (backup_of("new", 2021, keys=1), True),
        (backup_of("new", 2021, keys=9_000), True),
        (backup_of("new", 2021, keys=0, restored=True), False),
    ],
    ids=["empty", "smaller", "larger", "restored since"],
)
def test_a_forbidden_backup_is_not_taken_for_absent(monkeypatch, newest, refused):
    lost = backup_of("lost", 2020, keys=500)
    with strict(monkeypatch, [lost, newest], forbidden=[f"a/{lost[0]}"]):
        found = locations.read("s3://bucket/a")
    assert (f"{lost[0]} cannot be read" in found.warning) == refused


def test_a_forbidden_object_is_neither_replaced_nor_taken_for_an_empty_directory(run, monkeypatch):
    files = [(NAME, b"other"), ("nightly", FILE)]
    with strict(monkeypatch, files, forbidden=[f"a/{NAME}", "a/nightly"]) as objects:
        assert "is not replaced" in run("backup", "save", "s3://bucket/a").stderr
        assert not locations.is_empty("s3://bucket/a/nightly")
    assert objects[f"a/{NAME}"] == b"other"


def test_a_key_that_is_confined_to_its_directory_or_to_writing_suffices(run, monkeypatch):
    with strict(monkeypatch, forbidden=["", "a"]):
        assert locations.is_empty("s3://bucket/a")
    with strict(monkeypatch, forbidden=["a/", f"a/{NAME}"]) as objects:
        assert run("backup", "save", "s3://bucket/a").exit_code == 0
    assert objects == {f"a/{NAME}": FILE}


def test_a_key_that_may_not_list_cannot_show_that_no_backup_exists(monkeypatch):
    with strict(monkeypatch, [("carts.dump", b"x")]):
        assert locations.newest_in("s3://bucket/a") == ""
    with strict(monkeypatch, [backup_of("old", 2020), (NAME, FILE)]):
        assert locations.newest_in("s3://bucket/a") == f"s3://bucket/a/{NAME}"
    for denial in ("AccessDenied", "SignatureDoesNotMatch"):
        bucket = strict(monkeypatch, forbidden=["a/"], denial=denial)
        with bucket, pytest.raises(BackupError, match=denial):
            locations.newest_in("s3://bucket/a")


def test_a_backup_that_is_listed_late_succeeds(run, monkeypatch):
    monkeypatch.setattr(command, "LIST_PAUSE_S", 0)
    with strict(monkeypatch, [backup_of("old", 2020)], listings=iter([200] * 3)) as objects:
        result = run("backup", "save", "--keep", "1", "s3://bucket/a")
    assert (result.exit_code, "waiting" in result.stderr) == (0, True)
    assert objects == {f"a/{NAME}": FILE}


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("virtual_hosted", [False, True])
@pytest.mark.parametrize("verb", ["save", "save --keep 1", "copy"])
def test_a_backup_that_is_never_listed_fails(run, monkeypatch, tmp_path, verb, virtual_hosted):
    (source := tmp_path / NAME).write_bytes(FILE)
    words = ["copy", str(source)] if verb == "copy" else verb.split()
    oldest, previous = backup_of("old", 2020), backup_of("old", 2021)
    with strict(monkeypatch, [oldest, previous], unlisted=(late := [f"a/{NAME}"])) as objects:
        if virtual_hosted:
            monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
            monkeypatch.setenv("AWS_ENDPOINT_URL", f"{os.environ['AWS_ENDPOINT_URL']}/bucket")
        result = run("backup", *words, "s3://bucket/a")
        assert (result.exit_code, "does not list it" in result.stderr) == (1, True)
        assert locations.read("s3://bucket/a").data == previous[1]
        late.clear()
        assert locations.read("s3://bucket/a").data == FILE
    assert f"a/{oldest[0]}" in objects


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    ("name", "status", "fails"), [("", 403, False), ("", 405, True), ("/x.backup", 200, False)]
)
def test_a_backup_needs_no_listing_that_a_restore_would_not_trust(
    run, monkeypatch, name, status, fails
):
    with strict(monkeypatch, listings=itertools.repeat(status)) as objects:
        result = run("backup", "save", f"s3://bucket/a{name}")
    assert (result.exit_code, "would not find" in result.stderr) == (int(fails), fails)
    assert list(objects.values()) == [FILE]


@pytest.mark.external
def test_an_endpoint_without_the_bucket_fails_virtual_hosted_requests(run, s3, monkeypatch):
    monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
    result = run("backup", "save", f"s3://{BUCKET}/{BUCKET}/{s3.path}")
    assert (result.exit_code, "must include the bucket" in result.stderr) == (1, True)
    assert f"stored it as {s3.url}/{NAME}" in result.stderr


@pytest.mark.parametrize(
    ("scheme", "response", "cause"),
    [
        ("https", b"HTTP/1.1 407 Log in\r\n\r\n", "demands a user"),
        ("https", b"HTTP/1.1 403 Forbidden\r\n\r\n", "refused to connect"),
        ("https", b"HTTP/1.1 502 Bad Gateway\r\n\r\n", "could not reach"),
        ("https", b"", "proxy has closed"),
        ("https", None, "Connection refused"),
        ("http", b"", "closed before a response"),
        ("http", b"SSH-2.0\r\n", "not HTTP"),
    ],
)
def test_a_failure_at_a_proxy_is_explained(run, monkeypatch, scheme, response, cause):
    class Proxy(StreamRequestHandler):
        def handle(self):
            while self.rfile.readline().strip():
                pass
            self.wfile.write(response)

    monkeypatch.setattr("parti_common.backups.buckets.RETRIES_MAX", 0)
    point_clients_at(CLOSED.replace("http", scheme), monkeypatch)
    with serving(Proxy) as proxy:
        url = CLOSED if response is None else proxy
        monkeypatch.setenv(variable := f"{scheme.upper()}_PROXY", url.replace("//", "//me:hush@"))
        error = run("backup", "save", "s3://bucket/a").stderr
    assert (cause in error, variable in error, "hush" in error) == (True, True, False), error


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


@pytest.mark.slow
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
        ("s3://bucket/a", {"AWS_ENDPOINT_URL": "http://127.0.0.1:<PORT>"}, "AWS_ENDPOINT_URL has"),
        ("s3://bucket/a", {"AWS_ENDPOINT_URL": "http://127.0.0.1:PORT"}, "AWS_ENDPOINT_URL must"),
        ("s3://bucket/a", {"AWS_SESSION_TOKEN": "hunter2\nb"}, "AWS_SESSION_TOKEN has a line"),
        ("s3://bucket/a", {"AWS_REGION": "${REGION}"}, "AWS_REGION has the character '{'"),
        ("az://bucket/a", {"AZURE_STORAGE_ACCOUNT_NAME": "<NAME>"}, "ACCOUNT_NAME has the"),
        ("gs://bucket/a", {"GOOGLE_BEARER_TOKEN": "hunter2\rb"}, "GOOGLE_BEARER_TOKEN has a"),
        ("s3://<BUCKET>/a", {}, "the bucket's name has the character '<'"),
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
