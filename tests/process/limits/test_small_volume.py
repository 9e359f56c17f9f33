"""The smallest volume that a PartiCluster may ask for, as a real file system of that size."""

import asyncio
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import parti
from parti_sidecar.main import EXIT_FAILED
from tests.parti_sidecar.sidecar_process import COMMAND, Sidecar, sidecar

CRD = Path(__file__).parents[3] / "charts/parti/templates/crd.yaml"
FLAGS = ("--bootstrap", "--partitions", "4")
VALUE_BYTES = 16_000


def _may_mount() -> bool:
    if shutil.which("unshare") is None or shutil.which("nsenter") is None:
        return False
    probe = ("unshare", "-m", "mount", "-t", "tmpfs", "none", "/mnt")
    return subprocess.run(probe, check=False, capture_output=True).returncode == 0


pytestmark = [
    pytest.mark.external,
    pytest.mark.process,
    pytest.mark.timeout(180),
    pytest.mark.skipif(not _may_mount(), reason="needs the right to mount a file system"),
]


class Volume:
    """A tmpfs in the mount namespace of a holder process, which other processes enter."""

    def __init__(self, folder: Path, size_mib: int) -> None:
        mount = f"mount -t tmpfs -o size={size_mib}m none {folder} && echo there && exec sleep 1000"
        self.folder = folder
        self.holder = subprocess.Popen(
            ["unshare", "-m", "sh", "-c", mount], stdout=subprocess.PIPE, text=True
        )
        assert self.holder.stdout is not None
        assert self.holder.stdout.readline() == "there\n"

    @property
    def seen_from_here(self) -> Path:
        return Path(f"/proc/{self.holder.pid}/root{self.folder}")

    @contextmanager
    def sidecar(self) -> Iterator[Sidecar]:
        enter = ("nsenter", "-t", str(self.holder.pid), "-m")
        with sidecar(self.folder / "m", *FLAGS, command=(*enter, *COMMAND)) as running:
            running.data_dir = self.seen_from_here / "m"
            yield running

    def close(self) -> None:
        self.holder.kill()
        self.holder.wait()
        assert self.holder.stdout is not None
        self.holder.stdout.close()


@pytest.fixture
def volume(tmp_path: Path) -> Iterator[Volume]:
    smallest = re.search(r"compareTo\(quantity\('(\d+)Mi'\)\) >= 0", CRD.read_text())
    assert smallest is not None
    folder = tmp_path / "volume"
    folder.mkdir()
    made = Volume(folder, int(smallest[1]))
    yield made
    made.close()


async def fill(client: parti.Client) -> None:
    for number in range(1_000):
        await client.kv.put(f"key {number}", bytes(VALUE_BYTES))


async def test_a_full_store_and_its_changes_fit_on_the_smallest_volume(volume: Volume) -> None:
    """The store is full before the disk is, and the log of many changes does not pile up."""
    with volume.sidecar() as running:
        async with parti.Client(running.addresses()["app"]) as client:
            with pytest.raises(parti.NotExecuted, match="store full"):
                await fill(client)
            for number in range(2_000):  # twice the volume
                await client.kv.put(f"key {number % 100}", number.to_bytes(2) * (VALUE_BYTES // 2))
        assert running.process.poll() is None, running.log


async def test_a_full_disk_stops_the_member_and_keeps_acknowledged_writes(
    volume: Volume,
) -> None:
    ballast = volume.seen_from_here / "ballast"
    with volume.sidecar() as running:
        address = running.addresses()["app"]
        async with parti.Client(address) as client:
            await client.kv.put("key", "kept")
            free_bytes = shutil.disk_usage(volume.seen_from_here).free
            ballast.write_bytes(bytes(free_bytes - (1 << 20)))
            with pytest.raises((parti.PartiError, TimeoutError)):
                async with asyncio.timeout(5):
                    await client.kv.put("key", "lost")
        assert running.exit_code() == EXIT_FAILED
        assert "are reserved" in running.log.splitlines()[-1]
    ballast.unlink()
    with volume.sidecar() as again:
        async with parti.Client(again.addresses()["app"]) as client:
            found = await client.kv.get("key")
            assert found is not None
            assert found.value == b"kept"
