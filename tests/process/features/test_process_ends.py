"""How a sidecar exits: when it cannot start beside a running cluster, and on a second SIGTERM."""

import asyncio
import os
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import is_running
from tests.process.forking import Fork, Program
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

CANNOT_START = 2
FREE = [f"--{api}-address=127.0.0.1:0" for api in ("app", "peer", "admin", "http")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    harness = Harness(tmp_path_factory.mktemp("ends"))
    with harness.cluster as running:
        running.up(1, partitions=4, sidecar_arguments=["--cluster-id", "blue"])
        yield running


def refused(folder: Path, arguments: Sequence[str]) -> str:
    """Start a sidecar that must refuse to start, and return its error line."""
    log = folder / "refused.log"
    program = Program("parti_sidecar.main", list(arguments), import_path_environment())
    process = Fork(program, log)
    try:
        exit_code = process.wait(30)
    finally:
        process.send_signal(signal.SIGKILL)  # if it was not refused
    output = log.read_text()
    assert exit_code == CANNOT_START, output
    assert "Traceback" not in output, output
    (line,) = (line for line in output.splitlines() if line.startswith("parti-sidecar: "))
    return line


def test_a_second_process_on_the_directory_of_a_member_is_refused(
    cluster: DevCluster, tmp_path: Path
) -> None:
    data = cluster.files.data_directory("m1")
    sidecar = cluster.member("m1").sidecar
    assert sidecar is not None
    line = refused(tmp_path, ["--data-dir", str(data), *FREE])
    assert f"in use by process {sidecar.pid}" in line
    assert cluster.status("m1").state == "ready"


@pytest.mark.parametrize("api", ["app", "peer", "admin", "http"])
def test_a_port_in_use_by_a_member_is_refused(
    cluster: DevCluster, tmp_path: Path, api: str
) -> None:
    taken: str = getattr(cluster.addresses("m1"), api)
    line = refused(tmp_path, ["--data-dir", str(tmp_path / "m"), *FREE, f"--{api}-address", taken])
    assert f"{api}_address" in line
    assert taken in line
    assert cluster.status("m1").state == "ready"


def test_joining_with_the_wrong_cluster_id_is_refused(cluster: DevCluster, tmp_path: Path) -> None:
    peer = cluster.addresses("m1").peer
    arguments = ["--data-dir", str(tmp_path / "m"), *FREE, "--join", peer, "--cluster-id", "green"]
    line = refused(tmp_path, arguments)
    assert line == f"parti-sidecar: join: refused by {peer}: WRONG_CLUSTER: this is cluster blue"
    assert cluster.status("m1").state == "ready"


async def test_the_second_sigterm_does_not_wait(tmp_path: Path) -> None:
    """The first starts a drain, which a hanging handler blocks; the second exits immediately."""
    async with running_cluster(tmp_path, 2) as harness:
        sender = await harness.sender("m1")
        stuck = (await harness.owned("m2", "m1"))[0]
        hanging = asyncio.create_task(sender.send(partition=stuck, order="hang"))
        await eventually(lambda: harness.executions_count() == 1, "it hangs")
        sidecar = harness.cluster.member("m2").sidecar
        assert sidecar is not None
        log = harness.cluster.files.log("m2", "sidecar")
        os.kill(sidecar.pid, signal.SIGTERM)
        await eventually(lambda: "asked to leave" in log.read_text(), "it begins to drain")
        assert is_running(sidecar)
        os.kill(sidecar.pid, signal.SIGTERM)
        await eventually(lambda: not is_running(sidecar), "it leaves", timeout_s=2)
        assert "second signal, leaving at once" in log.read_text()
        assert (await hanging).outcome is Outcome.UNKNOWN
        await harness.kill("m2", part=Part.WORKER)
        sent = await asyncio.gather(*(sender.send(partition=number) for number in range(64)))
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
        harness.judge()
