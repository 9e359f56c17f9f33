"""A local cluster of one member whose application a test can replace."""

import json
import shlex
import socket
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.settings import sidecar_flags
from tests.process.ports import claimed_base_port

WAIT_S: Final = 90.0
PATIENT: Final = ("lease_ttl_ms=20s",)  # does not expire on a busy machine


def wait_until(condition: Callable[[], object]) -> None:
    """Poll a condition until it holds or `WAIT_S` has passed; the caller asserts it."""
    deadline = time.monotonic() + WAIT_S
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.05)


def with_host(application: Sequence[str], store: str, python: str = sys.executable) -> list[str]:
    """Return a command that runs an application and an entity host as one worker."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    host = [
        *("env", f"PARTI_HOST_APP_URL=http://127.0.0.1:{port}"),
        *(f"PARTI_HOST_STORE={store}", "PARTI_HOST_HTTP_ADDRESS=127.0.0.1:0"),
        *(python, *(() if python == sys.executable else ("-I",)), "-m", "parti_host.main"),
    ]
    return ["sh", "-c", f"PORT={port} {shlex.join(application)} & exec {shlex.join(host)}"]


class Deployment:
    """Starts its cluster with the first application."""

    def __init__(self, folder: Path, entity_store: str, stack: ExitStack) -> None:
        self._folder, self._entity_store = folder, entity_store
        self._base_port = stack.enter_context(claimed_base_port())
        self.cluster = stack.enter_context(DevCluster(folder / "cluster"))

    @property
    def url(self) -> str:
        return f"http://{self.cluster.addresses('m1').http}"

    def deploy(self, command: Sequence[str | Path], serves: str = "") -> None:
        """Replace the application, and wait until the method `serves` is known."""
        script = self._folder / "run.sh"
        words = shlex.join(map(str, command))
        script.write_text(f"cd {shlex.quote(str(self._folder))}\nexec {words}\n")
        if self.cluster.files.exists():
            self.cluster.reload_workers()
        else:
            worker, store = ["sh", str(script)], self._entity_store
            self.cluster.up(
                1,
                partitions=4,
                worker=worker,
                entity_store=store,
                base_port=self._base_port,
                sidecar_arguments=sidecar_flags(PATIENT),
            )
        if serves:
            wait_until(lambda: "ok" in self.call(serves, "ready"))

    def call(
        self, method: str, key: str, args: Sequence[object] = (), call_id: str = "", **more: int
    ) -> Any:
        """Call an entity through the sidecar; return `{"ok": result}` or the body of a failure."""
        query = urlencode({"key": key, **({"id": call_id} if call_id else {}), **more})
        url = f"{self.url}/v1/entities/{method.replace('.', '/')}?{query}"
        try:
            with urllib.request.urlopen(url, json.dumps(args).encode(), WAIT_S) as response:
                return {"ok": json.load(response)}
        except urllib.error.HTTPError as error:
            with error:
                return json.load(error)


@contextmanager
def deployment(folder: Path, entity_store: str = "") -> Iterator[Deployment]:
    with ExitStack() as stack:
        yield Deployment(folder, entity_store, stack)
