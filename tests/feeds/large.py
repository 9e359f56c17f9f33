"""Measure the cost of a feed in a large cluster: commits, snapshots, and rolling-update time."""

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from parti.feeds._limits import CLUSTER_COMMITS_PER_S
from tests.feeds.run import Run, under_load
from tests.feeds.servers import Broker
from tests.support.waiting import eventually

# Long Raft timers: a hundred processes share one machine, so a silent member is rarely dead.
LONG_TIMERS = ("--tick-ms=250", "--heartbeat-ms=500", "--election-ms=5000")
SNAPSHOT_ENTRIES_PER_MEMBER = 10  # low, so that members restart from snapshots
# Every member applies every commit. At the normal rate, fifty members saturate two cores and the
# leader cannot answer restarted members. Final commits in handovers are not slowed.
COMMITS_PER_S_IN_UPDATE = 3


class LargeRun(Run):
    def __init__(self, folder: Path, members: int, partitions: int, at_once: int = 1) -> None:
        super().__init__(folder, members, partitions)
        self._at_once = at_once  # learners; voters are replaced one by one
        self.keys = max(partitions, 100)
        self.positions = ("database",)  # positions are also committed to the cluster
        self.flags += [
            *LONG_TIMERS,
            f"--snapshot-every-entries={SNAPSHOT_ENTRIES_PER_MEMBER * members}",
        ]
        self.snapshots: dict[str, int] = {}  # sizes of the snapshots seen at m1, by file name

    async def next_to_replace(self, left: list[str]) -> list[str]:
        self.record_snapshots()
        learners = {one.name for one in await self.member_list("m1") if one.role != "voter"}
        return [name for name in left if name in learners][: self._at_once] or left[:1]

    def record_snapshots(self) -> bool:
        for one in self.cluster.files.data_directory("m1").glob("snapshot-*"):
            with contextlib.suppress(FileNotFoundError):
                self.snapshots[one.name] = one.stat().st_size
        return bool(self.snapshots)


async def measure(run: LargeRun, broker: Broker, steady_s: float, **load: int) -> dict[str, float]:
    """Return the measurements. Fail on a lost, repeated or reordered record, or too many
    commits.
    """
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(run.size))  # for restarts
    async with under_load(run, [broker], **load):
        began, published = time.monotonic(), run.published
        before = await run.metric("m1", "parti_kv_revision")
        await asyncio.sleep(steady_s)
        commits = await run.metric("m1", "parti_kv_revision") - before
        seconds = time.monotonic() - began
        assert commits <= CLUSTER_COMMITS_PER_S * seconds + run.size
        figures = {
            "records/s": (run.published - published) / seconds,
            "commits/s": commits / seconds,
        }
        await eventually(run.record_snapshots, "there is a snapshot", 90)
        run.ledger.commit_every_s = run.size // COMMITS_PER_S_IN_UPDATE
        figures["s for a rolling update"] = await run.rolling_update()
    return figures | {
        "snapshots seen": len(run.snapshots),
        "kB in the largest": max(run.snapshots.values()) / 1000,
        "records, each with one effect and in order": run.published,
    }
