"""The soak runs, and its containers report the processes that end."""

import subprocess
import sys

import pytest

from tests.bench.soak import cgroups, containers
from tests.bench.soak.records import MEMORY, Balance, Records
from tests.programs import program
from tests.released.programs import TODAY
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.skipif(sys.platform != "linux", reason="the soak reads /proc"),
]


def soak(*arguments):
    command = TODAY.with_sdk("tests.bench.soak", *arguments)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timeout(400)
def test_a_brief_run_passes_and_its_records_give_the_same_report(tmp_path):
    program("postgres")
    out = tmp_path / "out"
    assert soak("--minutes=0.3", f"--out={out}").endswith(soak(f"--judge={out}"))
    records = Records.read(out)
    assert {x.cluster for x in records.of(Balance) if x.count} == {"python", "hosted", "gateway"}
    assert "gateway m1 gateway" in records.series(MEMORY)


async def test_a_child_that_is_killed_for_memory_is_reported(tmp_path, monkeypatch):
    if cgroups.own_group() is None:
        pytest.skip("needs root and cgroups v1")
    monkeypatch.setattr(containers, "LIMIT_BYTES", 32 << 20)
    command = ["sh", "-c", '"$0" -c "b\'x\' * (64 << 20)"; sleep 60', sys.executable]
    async with containers.container(tmp_path, "large", command, {}) as container:
        container.start()
        await eventually(lambda: container.supervise() == "killed for memory", "the kill")
    assert container.group.parent == cgroups.own_group()
    assert not container.group.exists()


async def test_a_program_that_exits_is_reported_and_restarted(tmp_path):
    async with containers.container(tmp_path, "brief", ["echo", "ran"], {}) as container:
        container.start()
        await eventually(lambda: "exited" in container.supervise(), "the exit")
        await eventually(lambda: container.log.read_text() == "ran\nran\n", "the restart")
