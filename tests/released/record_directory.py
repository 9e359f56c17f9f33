"""Runs the last release's sidecar, kills it, and archives its data directory.

`python -m tests.released.record_directory` writes `stored/member-VERSION.tar.xz`, with the
directory, the output of the release's own commands and a backup file.
"""

import asyncio
import json
import subprocess
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from parti_cli.dev.cluster import Part
from parti_cli.dev.launching import import_path_environment
from tests.process.harness import Harness, running_cluster
from tests.released.archives import STORED
from tests.released.programs import LAST_VERSION, Programs, released

PARTITIONS: Final = 8
# A snapshot, a log behind it, and a store whose size is not the default.
SETTINGS: Final = ("--snapshot-every-entries", "16", "--kv-bytes-max", "2000000")
DONE: Final = (
    *(("kv", "put", f"user/{number}", f"value {number}") for number in range(20)),
    ("kv", "delete", "user/7"),
    ("lock", "migration", "--", "true"),
    ("policy", "set", "strategy=round-robin", "moves_in_flight_max=5"),
    ("member", "set", "m1", "--zone", "attic"),
    ("move", "3", "m1"),
    ("items", "add", "tenants", "acme", "--weight", "5", "--data", '{"plan": "gold"}'),
    ("items", "add", "tenants", "Zoë & Co"),
)
ITEMS: Final = ("items", "list", "tenants")
BACKUP: Final = "cluster.backup"
FED: Final = 5  # records that were handled in each partition
ASKED: Final = {
    "store": ("kv", "list"),
    "policy": ("policy", "get"),
    "members": ("members",),
    "partitions": ("partitions",),
}


def say(programs: Programs, addresses: dict[str, str], *words: str) -> str:
    """Run a command of the CLI and return its output."""
    command = [*programs.cli, *words]
    environment = import_path_environment() | addresses
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"parti {' '.join(words)}: {done.stderr}"
    return done.stdout


def feed(programs: Programs, addresses: dict[str, str], last: int) -> list[list[int]]:
    """Run a worker that reads a feed up to `last`; return the positions handled per partition."""
    command = programs.with_sdk("tests.released.feeding", str(PARTITIONS), str(last))
    return json.loads(subprocess.check_output(command, env=addresses, timeout=90))


async def record(programs: Programs, archive: Path) -> None:
    """Run a one-member cluster of the release, use it, kill it, and write the archive."""
    with TemporaryDirectory() as folder:
        place = Path(folder)
        async with running_cluster(
            place, 1, programs=programs, sdk=programs, partitions=PARTITIONS, arguments=SETTINGS
        ) as harness:
            said = await asyncio.to_thread(use, harness, programs)
            admin = {"PARTI_ADMIN": harness.cluster.addresses("m1").admin}
            say(programs, admin, "backup", "save", str(place / BACKUP))
            await harness.kill("m1", part=Part.SIDECAR)
            data = harness.cluster.files.data_directory("m1")
            (place / "said.json").write_text(json.dumps(said, indent=1))
            with tarfile.open(archive, "w:xz", preset=9) as packed:
                packed.add(data, "data")
                packed.add(place / "said.json", "said.json")
                packed.add(place / BACKUP, BACKUP)


def use(harness: Harness, programs: Programs) -> dict[str, str]:
    """Run commands that write each kind of data, then return the output of those that read it."""
    places = harness.cluster.addresses("m1")
    addresses = {"PARTI_ADDRESS": places.app, "PARTI_ADMIN": places.admin}
    for words in DONE:
        say(programs, addresses, *words)
    harness.cluster.kill("m1", Part.WORKER)
    feed(programs, addresses, FED)
    asked = ASKED | {"items": ITEMS}
    return {name: say(programs, addresses, *words, "-o", "json") for name, words in asked.items()}


if __name__ == "__main__":
    asyncio.run(record(released(), STORED / f"member-{LAST_VERSION}.tar.xz"))
