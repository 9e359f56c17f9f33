"""Starts a real cluster with one of the measured applications, and makes concurrent calls."""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeVar
from unittest.mock import patch

from parti_cli.dev import entity_host
from parti_cli.dev.cluster import DevCluster
from tests.process.ports import claimed_base_port
from tests.released.programs import RUNNABLE, TODAY, Programs, released
from tests.support.clusters import wait_settled

T = TypeVar("T")

PARTITIONS: Final = 16
WAIT_S: Final = 90.0


@contextmanager
def cluster_on(
    url: str,
    application: str = "entities",
    members: int = 3,
    programs: Programs = TODAY,
    hosted: Sequence[str] = (),
) -> Iterator[DevCluster]:
    """Start a cluster; `hosted` is a command that replaces the Python application.

    `application` is an argument of `workers`, a module of this folder, or a module's full name.
    """
    if application in ("entities", "by-hand"):
        python = programs.with_sdk("tests.bench.entities.workers", application, url)
    else:
        module = application if "." in application else f"tests.bench.entities.{application}"
        python = programs.with_sdk(module, url)
    host = entity_host.OWN_PROGRAM if programs is TODAY else (programs.python, "-I", "-m")
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        claimed_base_port() as base_port,
        DevCluster(Path(scratch), sidecar_command=programs.sidecar) as cluster,
    ):
        with patch.object(entity_host, "OWN_PROGRAM", host):
            cluster.up(
                members,
                partitions=PARTITIONS,
                entity_store=url if hosted else "",
                worker=hosted or python,
                base_port=base_port,
                sidecar_arguments=["--level-after-ms", "0"],
                timeout_s=WAIT_S,
            )
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        wait_settled(cluster, timeout_s=WAIT_S)
        yield cluster


def sides(release: str | None) -> dict[str, Programs]:
    """Return today's programs, and those of a release to compare them with."""
    return {"today": TODAY} | ({release: released(RUNNABLE[release])} if release else {})


async def each(count: int, call: Callable[[int], Awaitable[T]], in_flight: int = 512) -> list[T]:
    """Make a call for each number; the results come in any order."""
    numbers = iter(range(count))

    async def caller() -> list[T]:
        return [await call(number) for number in numbers]

    found = await asyncio.gather(*(caller() for _ in range(in_flight)))
    return [result for results in found for result in results]
