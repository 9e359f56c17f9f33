"""A registry for images on a free port of loopback, without TLS or passwords."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from tests.kube.testbed.commands import wait_for
from tests.programs import program


@contextmanager
def running_registry(folder: Path) -> Iterator[str]:
    """Run a registry with its data in a folder, and yield its address."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": address}}
    (folder / "registry.yaml").write_text(yaml.safe_dump(settings))
    command = [program("docker-registry"), "serve", folder / "registry.yaml"]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as process,
    ):
        try:
            wait_for(lambda: "listening" in (folder / "log").read_text(), 60, "the registry")
            yield address
        finally:
            process.kill()
