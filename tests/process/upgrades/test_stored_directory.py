"""The current sidecar resumes from the data directory of a killed released one."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from parti_shard.levels import OLDEST_LEVEL
from tests.process.pods import pods
from tests.released.archives import STORED, unpack
from tests.released.programs import RELEASES, TODAY
from tests.released.record_directory import (
    ASKED,
    BACKUP,
    FED,
    ITEMS,
    PARTITIONS,
    feed,
    say,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.process


@pytest.mark.parametrize("archive", sorted(STORED.glob("member-*")), ids=lambda path: path.name)
async def test_a_stored_directory_opens_whole(archive: Path, tmp_path: Path) -> None:
    async with pods(tmp_path, "m1") as (pod,):
        unpack(archive, tmp_path)
        (tmp_path / "data").rename(pod.data)
        then = json.loads((tmp_path / "said.json").read_text())
        pod.start()
        await pod.wait_state("ready")
        addresses = {"PARTI_ADDRESS": pod.app, "PARTI_ADMIN": pod.admin}
        now = {name: say(TODAY, addresses, *words, "-o", "json") for name, words in ASKED.items()}
    assert now["store"] == then["store"]
    assert json.loads(now["policy"]).items() >= json.loads(then["policy"]).items()
    (before,), (after,) = json.loads(then["members"]), json.loads(now["members"])
    for fact in ("member_id", "name", "zone", "capacity"):
        assert after[fact] == before[fact]
    assert epochs(now["partitions"]) == epochs(
        then["partitions"]
    )  # there is no worker, so no epoch was granted


@pytest.mark.parametrize(
    ("version", "source"),
    [
        ("0.2.0", "data"),
        *((version, source) for version in list(RELEASES)[2:] for source in ("data", BACKUP)),
    ],
)
async def test_store_items_and_feed_positions_are_kept(
    version: str, source: str, tmp_path: Path
) -> None:
    async with pods(tmp_path, "m1") as (pod,):
        unpack(STORED / f"member-{version}.tar.xz", tmp_path)
        if source == BACKUP:
            pod.start("--bootstrap", "--restore", str(tmp_path / BACKUP))
        else:
            (tmp_path / source).rename(pod.data)
            pod.start()
        await pod.wait_state("ready")
        addresses = {"PARTI_ADDRESS": pod.app, "PARTI_ADMIN": pod.admin}
        listed = say(TODAY, addresses, *ITEMS, "-o", "json")
        stored = say(TODAY, addresses, *ASKED["store"], "-o", "json")
        handled = await asyncio.to_thread(feed, TODAY, addresses, FED + 2)
    then = json.loads((tmp_path / "said.json").read_text())
    assert stored == then["store"]
    assert items(listed) == items(then["items"])
    assert len(items(listed)) == 2
    assert handled == [[FED + 1, FED + 2]] * PARTITIONS


async def test_a_directory_of_level_1_rises_without_the_hourly_waits(tmp_path: Path) -> None:
    async with pods(tmp_path, "m1") as (pod,):
        unpack(STORED / "member-0.1.0.tar.xz", tmp_path)
        (tmp_path / "data").rename(pod.data)
        pod.start()
        assert (await pod.wait_state("ready")).level < OLDEST_LEVEL
        await eventually(
            lambda: getattr(pod.status(), "level", 0) == OLDEST_LEVEL, "it has risen", 60
        )


def items(listed: str) -> list[tuple[object, ...]]:
    rows = map(json.loads, listed.splitlines())
    return [(row["name"], row["weight"], row["data"], row["partition"]) for row in rows]


def epochs(output: str) -> dict[int, int]:
    """Return the epoch of each partition in the JSON output of `parti partitions`."""
    table: dict[str, Any] = json.loads(output)
    return {each["partition"]: each["epoch"] for each in table["partitions"]}
