"""What meets a released program in a cluster whose level has risen: words, and no harm."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from tests.process.harness import eventually
from tests.process.pods import WAIT_S, Pod, join_flags, pods, running_pods, wait_voters
from tests.released.programs import released

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(120)]

WORDS = "this cluster is at level 2: run parti 0.2 or later here"
DISK_WORDS = "data has format version 3, this program reads up to 2; run the newer program"


@contextmanager
def old_program(pod: Pod, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    """The released sidecar on the pod's disk, which must be free."""
    command = [*released().sidecar, *pod.arguments(*flags)]
    with pod.log.open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={})
        try:
            yield process
        finally:
            process.kill()
            process.wait()


async def goes_on(pod: Pod, *flags: str) -> None:
    """Today's program finds its disk whole."""
    pod.start(*flags)
    await pod.wait_state("ready")
    await pod.wait(lambda: pod.status().level == 2, lambda: "is not at level 2")


async def test_released_programs_are_told_what_to_run_and_harm_nothing(tmp_path: Path) -> None:
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2", "stranger") as everybody:
        first, *_, away, stranger = everybody
        flags = join_flags(everybody[:3])
        await running_pods(everybody[:3], lease_ttl_ms=10_000)
        await wait_voters(first, 3)  # of two voters, none may be lost
        await away.wait(lambda: away.status().session > 0, lambda: "has no session")
        away.kill()  # its session is open as long as its lease, and its disk stays at level 1
        await asyncio.to_thread(first.call, "RaiseLevel", admin_pb2.RaiseLevelRequest())

        with old_program(away, *flags) as process:
            await eventually(lambda: WORDS in away.log.read_text(), "the old member is told")
            assert process.poll() is None
            code, reasons = await asyncio.to_thread(away.probe, "/readyz")
            assert (code, bool(reasons)) == (503, True)
        await goes_on(away, *flags)

        away.kill()
        with old_program(away, *flags) as process:
            assert await asyncio.to_thread(process.wait, WAIT_S) == 2
        assert DISK_WORDS in away.log.read_text()
        await goes_on(away, *flags)

        with old_program(stranger, *flags) as process:
            assert await asyncio.to_thread(process.wait, WAIT_S) == 2
        told = stranger.log.read_text()
        assert "join: refused by" in told
        assert f"PROTOCOL_VERSION: {WORDS}" in told
