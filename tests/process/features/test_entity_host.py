"""`parti dev up --entities`: real sidecars and hosts, and an application without an SDK."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import import_path_environment
from tests.parti_host.application import call
from tests.process.ports import claimed_base_port

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]
WAIT_S = 120
PATIENT = {"timeout_ms": WAIT_S * 1000}


def parti(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "parti_cli.main", *arguments]
    environment = import_path_environment()
    return subprocess.run(command, capture_output=True, text=True, env=environment, check=False)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    folder: Path = tmp_path_factory.mktemp("entities")
    with claimed_base_port() as port, DevCluster(folder) as cluster:
        options = ["--dir", str(folder), "--base-port", str(port), "-n", "2", "--partitions", "4"]
        worker = f"{sys.executable} -m tests.parti_host.application"
        done = parti("dev", "up", *options, "--entities", "--worker", worker)
        assert done.returncode == 0, done.stderr
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        cluster.wait_settled(timeout_s=WAIT_S)
        yield cluster


def url_of(cluster: DevCluster, name: str = "m1") -> str:
    return f"http://{cluster.addresses(name).http}"


async def test_state_and_ids_outlive_the_application_and_the_host(cluster):
    url = url_of(cluster)
    assert (await call(url, "Log.add", "a", "x", id="1", **PATIENT)).body == 1
    for name in ("m1", "m2"):
        for part in (Part.WORKER, Part.HOST):
            cluster.kill(name, part)
    status = json.loads(
        parti("dev", "status", "--dir", str(cluster.files.directory), "-o", "json").stdout
    )
    assert [member["host"]["state"] for member in status] == ["ended", "ended"]
    cluster.start_ended()
    assert (await call(url, "Log.add", "a", "x", id="1", **PATIENT)).body == 1
    assert (await call(url, "Log.add", "a", "y", id="1", **PATIENT)).status == 409
    assert (await call(url, "Log.add", "a", "y", **PATIENT)).body == 2
    assert (await call(url, "Log.nope", "a", **PATIENT)).status == 404


async def test_nested_calls_finish_through_a_drain(cluster):
    """More chains than a partition has places; each reaches its last entity exactly once."""
    url, count = url_of(cluster), 300
    calls = [
        asyncio.ensure_future(call(url, "Log.chain", f"k{n % 8}", [f"k{n % 7}", "end"], **PATIENT))
        for n in range(count)
    ]
    await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    done = await asyncio.to_thread(parti, "drain", "m2", "--addr", cluster.addresses("m1").admin)
    assert done.returncode == 0, done.stderr
    answers = await asyncio.gather(*calls)
    assert sorted(answer.body for answer in answers) == list(range(1, count + 1))


@pytest.mark.parametrize(
    ("options", "cause"),
    [([], "needs a --worker"), (["mysql://x", "--worker", "x"], "postgresql://")],
)
def test_wrong_options_are_refused(tmp_path, options, cause):
    done = parti("dev", "up", "--dir", str(tmp_path), "--entities", *options)
    assert done.returncode == 2
    assert cause in done.stderr
