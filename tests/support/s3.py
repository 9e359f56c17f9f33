"""SeaweedFS for S3 and Azurite for Azure, and the variables with which clients reach only those.

Each server runs in a network namespace that has only loopback, so it cannot dial out. Clients reach
its Unix socket through a relay on loopback, which can also cut an upload.

A client without static credentials asks the cloud's metadata address for some. So every test that
uses an `s3://`, `gs://` or `az://` URL must call `point_clients_at` first.
"""

import base64
import contextlib
import email.utils
import hmac
import http.client
import json
import os
import select
import socket
import socketserver
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import obstore
import pytest
from obstore.store import AzureStore, S3Store

from tests.kube.testbed.commands import wait_for
from tests.programs import REQUIRED, program
from tests.support.optional import cannot

ACCESS_KEY = "parti-test"
SECRET_KEY = "c2VjcmV0LW9mLXRoZS10ZXN0cw=="  # base64, as Azure requires of its keys
ACCOUNT = "account"
BUCKET = "backups"
START_S = 120.0
_IDLE_S = 60.0
_UNSHARE = ["unshare", "--net", "--mount", *(["--map-root-user"] if os.geteuid() else [])]


def s3_variables(endpoint: str) -> dict[str, str]:
    """Return the variables that give an S3 client static credentials and this endpoint."""
    return {
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_METADATA_ENDPOINT": endpoint,  # unused, unless a test loses the credentials
    }


def point_clients_at(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the clients of all three providers static credentials and this loopback endpoint."""
    for name in list(os.environ):
        if name.upper().startswith(("AWS_", "AZURE_", "GOOGLE_")) or "_PROXY" in name.upper():
            monkeypatch.delenv(name)
    others = {
        "GOOGLE_BEARER_TOKEN": SECRET_KEY,
        "GOOGLE_BASE_URL": endpoint,
        "AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT,
        "AZURE_STORAGE_ACCOUNT_KEY": SECRET_KEY,
        "AZURE_STORAGE_ENDPOINT": f"{endpoint}/{ACCOUNT}",
        "AZURE_MSI_ENDPOINT": endpoint,  # unused, unless a test loses the credentials
    }
    for name, value in (s3_variables(endpoint) | others).items():
        monkeypatch.setenv(name, value)


class S3Server(socketserver.ThreadingTCPServer):
    """The relay in front of the server."""

    daemon_threads = True
    scheme = "s3"

    def __init__(self, unix_socket: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.unix_socket = unix_socket
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        self.cut_after_bytes = 0  # if set, a connection ends when its client has sent more
        self.cuts = 0

    def store(self, prefix: str = "") -> S3Store:
        """Return a client for the bucket, for tests that look at it or prepare it."""
        keys = {"access_key_id": ACCESS_KEY, "secret_access_key": SECRET_KEY}
        return S3Store(
            BUCKET,
            prefix=prefix or None,
            config={"endpoint": self.endpoint, **keys},
            client_options={"allow_http": True, "proxy_excludes": "127.0.0.1"},
            retry_config={"max_retries": 0},
        )

    def objects(self, prefix: str) -> dict[str, bytes]:
        """Return the content of all objects below a prefix, by name."""
        store = self.store(prefix)
        return {
            one["path"]: bytes(store.get(one["path"]).bytes()) for one in store.list().collect()
        }


class AzureServer(S3Server):
    """The relay in front of Azurite."""

    scheme = "az"

    def store(self, prefix: str = "") -> AzureStore:
        keys = {"account_name": ACCOUNT, "account_key": SECRET_KEY}
        return AzureStore(
            BUCKET,
            prefix=prefix or None,
            config={"endpoint": f"{self.endpoint}/{ACCOUNT}", **keys},
            client_options={"allow_http": True, "proxy_excludes": "127.0.0.1"},
            retry_config={"max_retries": 0},
        )

    def put(self, path: str, name: str, value: str, **more: str) -> int:
        """Send a signed PUT that obstore has no call for, with one parameter; return its status."""
        given = {"date": email.utils.formatdate(usegmt=True), "version": "2021-08-06", **more}
        headers = {f"x-ms-{key.replace('_', '-')}": given[key] for key in sorted(given)}
        target = f"/{ACCOUNT}/{BUCKET}{path}"
        lines = ["PUT", *[""] * 11, *map(":".join, headers.items())]
        text = "\n".join([*lines, f"/{ACCOUNT}{target}", f"{name}:{value}"])
        signature = hmac.digest(base64.b64decode(SECRET_KEY), text.encode(), "sha256")
        headers["Authorization"] = f"SharedKey {ACCOUNT}:{base64.b64encode(signature).decode()}"
        with contextlib.closing(http.client.HTTPConnection(*self.server_address, 30)) as connection:
            connection.request("PUT", f"{target}?{name}={value}", headers=headers)
            return connection.getresponse().status


class _Relay(socketserver.BaseRequestHandler):
    server: S3Server

    def handle(self) -> None:
        client, sent = self.request, 0
        with socket.socket(socket.AF_UNIX) as server, contextlib.suppress(OSError):
            server.connect(str(self.server.unix_socket))
            while ready := select.select([client, server], [], [], _IDLE_S)[0]:
                if not (data := ready[0].recv(1 << 16)):
                    return
                sent += len(data) if ready[0] is client else 0
                if 0 < self.server.cut_after_bytes < sent:
                    self.server.cuts += 1
                    return
                (server if ready[0] is client else client).sendall(data)


def running_s3() -> contextlib.AbstractContextManager[S3Server]:
    """Run a server with the empty bucket `BUCKET`. Skips the test if that is impossible here."""
    weed = program("weed")
    return _running(S3Server, lambda folder: [weed, *_arguments(folder)])


def running_azure() -> contextlib.AbstractContextManager[S3Server]:
    """Like `running_s3`, with the container `BUCKET` in Azurite."""
    blob = program("azurite").resolve().parents[3] / ".bin" / "azurite-blob"
    options = ["--inMemoryPersistence", "--disableTelemetry", "--silent", "--skipApiVersionCheck"]
    azurite = ["env", f"AZURITE_ACCOUNTS={ACCOUNT}:{SECRET_KEY}", blob, *options]
    # Azurite has no Unix socket, so socat relays one to its port, and ends together with it.
    relay = 'setpriv --pdeathsig KILL "$0" UNIX-LISTEN:s3.sock,fork TCP:127.0.0.1:10000 & exec "$@"'
    return _running(AzureServer, lambda _: ["sh", "-c", relay, program("socat"), *azurite])


@contextlib.contextmanager
def _running(kind: type[S3Server], command_in: Callable[[Path], list]) -> Iterator[S3Server]:
    if subprocess.run([*_UNSHARE, "true"], capture_output=True, timeout=30, check=False).returncode:
        cannot("this user may not create a network namespace", demanded_by=REQUIRED)
    with tempfile.TemporaryDirectory(prefix="s3-") as name, Path(name, "log").open("w") as log:
        folder = Path(name)
        # SeaweedFS puts sockets with fixed names into /tmp, so its folder becomes its /tmp.
        script = 'ip link set lo up && mount --bind . /tmp && exec "$@"'
        command = [*_UNSHARE, "sh", "-c", script, "sh", *command_in(folder)]
        with (
            subprocess.Popen(command, cwd=folder, stdout=log, stderr=log) as process,
            kind(folder / "s3.sock") as server,
        ):
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            try:
                wait_for(lambda: _accepts(server, process, folder), START_S, "the object store")
                yield server
            finally:
                process.kill()
                server.shutdown()


def _arguments(folder: Path) -> list[str]:
    keys = {"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}
    identity = {"name": "test", "credentials": [keys], "actions": ["Admin", "Read", "Write"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    return [
        "server",
        "-dir=.",
        "-ip=127.0.0.1",
        "-master.volumeSizeLimitMB=64",
        "-volume.max=32",
        "-volume.minFreeSpace=0",
        "-s3",
        "-s3.config=s3.json",
        "-s3.localSocket=s3.sock",
    ]


def _accepts(server: S3Server, process: subprocess.Popen[bytes], folder: Path) -> bool:
    """Return whether the server stores an object. The first one creates the bucket."""
    assert process.poll() is None, (folder / "log").read_text()
    try:
        if isinstance(server, AzureServer):
            server.put("", "restype", "container")
        server.store().put("started", b"x")
    except obstore.exceptions.BaseError, OSError:
        return False
    return True
