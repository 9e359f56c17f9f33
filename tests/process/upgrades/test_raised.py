"""A released sidecar in a cluster at a higher level gets a clear error and does no harm."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from tests.process.pods import WAIT_S, Pod, join_flags, pods, running_pods, wait_voters
from tests.released.programs import released
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(120)]

ERROR = "this cluster is at level 2: run parti 0.2 or later here"
DISK_ERROR = "data has format version 3, this program reads up to 2; run the newer program"


@contextmanager
def old_program(pod: Pod, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run the released sidecar on the pod's disk, which must not be in use."""
    command = [*released().sidecar, *pod.arguments(*flags)]
    with pod.log.open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={})
        try:
            yield process
        finally:
            process.kill()
            process.wait()


async def restart_current(pod: Pod, *flags: str) -> None:
    """Start the current sidecar and wait until it is ready at level 2, so its disk is intact."""
    pod.start(*flags)
    await pod.wait_state("ready")
    await pod.wait(lambda: pod.status().level == 2, lambda: "is not at level 2")


async def test_released_sidecars_are_refused_with_the_needed_version_and_do_no_harm(
    tmp_path: Path,
) -> None:
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2", "newcomer") as all_pods:
        first, *_, away, newcomer = all_pods
        flags = join_flags(all_pods[:3])
        await running_pods(all_pods[:3], "--initial-level=1", lease_ttl_ms=10_000)
        await wait_voters(first, 3)  # with two voters, losing one would lose the quorum
        await away.wait(lambda: away.status().session > 0, lambda: "has no session")
        away.kill()  # its session is open as long as its lease, and its disk stays at level 1
        await asyncio.to_thread(first.call, "RaiseLevel", admin_pb2.RaiseLevelRequest())

        with old_program(away, *flags) as process:
            await eventually(lambda: ERROR in away.log.read_text(), "the old member logs the error")
            assert process.poll() is None
            code, reasons = await asyncio.to_thread(away.probe, "/readyz")
            assert (code, bool(reasons)) == (503, True)
        await restart_current(away, *flags)

        away.kill()
        with old_program(away, *flags) as process:
            assert await asyncio.to_thread(process.wait, WAIT_S) == 2
        assert DISK_ERROR in away.log.read_text()
        await restart_current(away, *flags)

        with old_program(newcomer, *flags) as process:
            assert await asyncio.to_thread(process.wait, WAIT_S) == 2
        log = newcomer.log.read_text()
        assert "join: refused by" in log
        assert f"PROTOCOL_VERSION: {ERROR}" in log
