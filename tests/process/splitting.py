"""Real clusters go from 16 to 64 to 256 partitions under load: `python -m tests.process.splitting`.

Each split is stopped at two steps, while parents are revoked and while children start, and there
an owner or an origin meets a fault. A run without faults compares the pauses with those of moves.
"""

# ruff: noqa: T201 - a program that prints
from __future__ import annotations

import asyncio
import statistics
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.process.history import Verdict
from tests.process.load import Load, settled
from tests.process.split_worker import COUNTS
from tests.process.world import World, eventually
from tests.released.programs import TODAY

ORIGIN, OWNER, THIRD = "m2", "m1", "m3"  # m1 founds the cluster, and leads it at first
STEPS = ("revoked", "assigned")
SHORT_FREEZE_S = 0.3
LONG_LEASE_MS = 20_000  # that a busy machine does not let lapse
SHORT_LEASE_MS = 3_000


class SplitWorld(World):
    @property
    def worker_command(self) -> list[str]:
        return self.sdk.with_sdk("tests.process.split_worker", str(self.notes))


Fault = Callable[[World, str, Path], Awaitable[None]]


async def cli(world: World, member: str, *words: str) -> subprocess.CompletedProcess[str]:
    address = world.cluster.addresses(member).admin
    command = [*TODAY.cli, *words, "--addr", address, "--timeout", "30"]
    return await asyncio.to_thread(
        subprocess.run, command, input="", capture_output=True, text=True, timeout=150, check=False
    )


async def insist(world: World, *words: str) -> None:
    """Ask until it is done: there may be no leader, or the level may be about to rise."""

    async def done() -> bool:
        answer = await cli(world, THIRD, *words)
        if answer.returncode:
            print(answer.stderr, end="")
        return not answer.returncode

    await eventually(done, " ".join(words), 60)


@asynccontextmanager
async def loaded(folder: Path, lease_ms: int, per_s: float) -> AsyncIterator[World]:
    """Every member starts with `--partitions 16`, also after the splits."""
    world = SplitWorld(folder)
    flags = ["--level-after-ms=0", f"--lease-ttl-ms={lease_ms}", f"--partitions={COUNTS[0]}"]

    async def all_vote() -> bool:
        return all(each.role == "voter" for each in await world.member_list(THIRD))

    try:
        await world.open(3, flags, COUNTS[0])
        await eventually(all_vote, "one member may be lost")
        senders = [await world.sender(name) for name in (ORIGIN, THIRD)]
        async with Load(senders, per_s=per_s, partitions=range(COUNTS[0]), by_key_share=0.9):
            await settled(senders[0], 50)
            yield world
            await settled(senders[0], 100)
    except BaseException as error:
        error.add_note(world.logs())
        raise
    finally:
        await world.close()


async def short_freeze(world: World, victim: str, gate: Path) -> None:
    """The split goes on at the others meanwhile."""
    world.pause(victim)
    await asyncio.to_thread(gate.unlink)
    await asyncio.sleep(SHORT_FREEZE_S)
    world.resume(victim)


async def loss(world: World, victim: str, gate: Path) -> None:
    """The owner is killed, the origin frozen, until others have their partitions."""
    member_id = (await world.status(victim)).member_id

    async def replaced() -> bool:
        return all(row.owner != member_id for row in await world.table(THIRD))

    if victim == OWNER:
        await world.kill(victim)
    else:
        world.pause(victim)
    await asyncio.to_thread(gate.unlink)
    await eventually(replaced, f"{victim} owns nothing")
    if victim == OWNER:
        await asyncio.to_thread(world.cluster.restart, victim)
    else:
        world.resume(victim)


async def split_with(world: World, fault: Fault) -> None:
    for count, victims in zip(COUNTS[1:], ((OWNER, ORIGIN), (ORIGIN, OWNER)), strict=True):
        for step in STEPS:
            for mark in world.notes.glob(f"{step}.*"):
                mark.unlink()
            (world.notes / step).touch()
        await insist(world, "split", str(count), "--yes", "--no-wait")
        for step, victim in zip(STEPS, victims, strict=True):
            await eventually((world.notes / f"{step}.{victim}").exists, f"{victim} is {step}")
            await fault(world, victim, world.notes / step)
        await insist(world, "split", str(count))
        await world.wait_spread(3, count)


async def with_faults(folder: Path, fault: Fault, per_s: float) -> Verdict:
    async with loaded(folder, SHORT_LEASE_MS if fault is loss else LONG_LEASE_MS, per_s) as world:
        await split_with(world, fault)
    return world.judge()


def pauses_ms(notes: Path) -> dict[str, list[float]]:
    """From on_revoked to the last on_assigned that follows from it, by what happened."""
    seen: dict[str, dict[tuple[str, str], tuple[str, int]]] = {step: {} for step in STEPS}
    for line in (notes / "times").read_text().splitlines():
        step, partition, epoch, count, at_ns = line.split()
        seen[step][partition, epoch] = count, int(at_ns)
    found: dict[str, list[float]] = {}
    for ended, (before, from_ns) in seen["revoked"].items():
        if ended in seen["assigned"]:
            after, to_ns = seen["assigned"][ended]
            what = f"move at {after}" if before == after else f"split to {after}"
            found.setdefault(what, []).append((to_ns - from_ns) / 1e6)
    return found


async def calm(folder: Path, per_s: float) -> Verdict:
    async with loaded(folder, LONG_LEASE_MS, per_s) as world:
        for count in COUNTS[1:]:
            await insist(world, "split", str(count), "--yes")
        await insist(world, "drain", ORIGIN)
    for what, pauses in pauses_ms(world.notes).items():
        middle, longest = statistics.median(pauses), max(pauses)
        print(f"{what}: {len(pauses)} pauses, median {middle:.0f} ms, longest {longest:.0f} ms")
    return world.judge()


async def main(per_s: float = 1_000) -> None:
    """The judge raises if a key had two owners, or a message came twice or out of order."""
    for fault in (None, short_freeze, loss):
        with TemporaryDirectory(prefix="parti-split-") as name:
            run = (
                calm(Path(name), per_s) if fault is None else with_faults(Path(name), fault, per_s)
            )
            verdict = await run
        told = fault.__name__ if fault else "no fault"
        print(f"{told}: {len(verdict.faults)} violations; {verdict}", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
