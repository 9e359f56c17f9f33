"""Measure the gain from batching frames in a Go client: `python -m tests.bench.batching`."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from parti_cli.dev.cluster import DevCluster
from tests.programs import program
from tests.support.clusters import wait_settled


@contextmanager
def echoing(folder: Path, members: int) -> Iterator[str]:
    """Start a cluster with echo workers and yield the app address of one member."""
    with DevCluster(folder) as cluster:
        cluster.up(members, partitions=64, worker=[sys.executable, "-m", "tests.bench.echo_worker"])
        wait_settled(cluster)
        yield cluster.addresses("m1").app


def send(address: str, *flags: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [program("grpc-go"), *flags],
        env=os.environ | {"PARTI_ADDRESS": address},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, echoing(Path(folder), 3) as address:
        for callers in (1, 64, 512):
            for wait in ("0s", "1ms"):
                sent = send(address, f"-callers={callers}", f"-wait={wait}")
                print(f"{callers:>3} in flight, wait {wait:>3}: {sent.stdout}{sent.stderr}", end="")


if __name__ == "__main__":
    main()
