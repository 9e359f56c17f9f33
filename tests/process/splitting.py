"""Split real clusters from 16 to 64 to 256 partitions: `python -m tests.process.splitting`.

Each split runs under load and is held at one step: while a parent still writes, while it is
revoked, or while its children start. A fault then hits an owner or an origin. A run without faults
compares the pauses with those of moves, and one without splits compares the unknown outcomes.
"""

# ruff: noqa: T201 - a program that prints

import asyncio
import statistics
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.process.harness import Harness
from tests.process.history import Outcome
from tests.process.insisting import PatientHarness, insist, shorten_cooldown
from tests.process.line import answering
from tests.process.load import Load, settled
from tests.process.split_accounts import Accounts
from tests.process.split_worker import COUNTS
from tests.released.programs import TODAY
from tests.support.waiting import eventually

ORIGIN, OWNER, THIRD = "m2", "m1", "m3"  # m1 bootstraps the cluster and is its first leader
STEPS = ("writing", "revoked", "assigned")
SHORT_FREEZE_S = 0.3
LONG_LEASE_MS = 20_000  # long enough not to expire on a busy machine
SHORT_LEASE_MS = 3_000
TITLES = (
    "| Fault | Step | Acknowledged | Refused | Unknown: owner | origin "
    "| Effects, each once and in order | Unknown and sent again | Writes fenced off |"
)


class SplitHarness(PatientHarness):
    def __init__(self, folder: Path, accounts: Accounts, port: int) -> None:
        super().__init__(folder)
        self.accounts = accounts
        self.unknown: dict[str, int] = {}  # of the steady load, by the victim of the fault
        self._port = port

    @property
    def worker_command(self) -> list[str]:
        return self.sdk.with_sdk("tests.process.split_worker", str(self.notes), str(self._port))


Fault = Callable[[SplitHarness, str, Path], Awaitable[None]]


async def cli(harness: Harness, member: str, *words: str) -> subprocess.CompletedProcess[str]:
    address = harness.cluster.addresses(member).admin
    command = [*TODAY.cli, *words, "--addr", address, "--timeout", "30"]
    return await asyncio.to_thread(
        subprocess.run, command, input="", capture_output=True, text=True, timeout=150, check=False
    )


@asynccontextmanager
async def loaded(folder: Path, lease_ms: int, per_s: float) -> AsyncIterator[SplitHarness]:
    """Start a cluster under load. Members keep the flag `--partitions 16` after the splits."""
    flags = [f"--lease-ttl-ms={lease_ms}", f"--partitions={COUNTS[0]}"]
    flags += [f"--worker-silence-ms={LONG_LEASE_MS}"]

    async def all_vote() -> bool:
        return all(each.role == "voter" for each in await harness.member_list(THIRD))

    async with AsyncExitStack() as stack:
        accounts = stack.enter_context(closing(Accounts()))
        port = await stack.enter_async_context(answering(accounts.answer))
        harness = SplitHarness(folder, accounts, port)
        stack.push_async_callback(harness.close)
        try:
            await harness.open(3, flags, COUNTS[0])
            await eventually(all_vote, "one member may be lost")
            await shorten_cooldown(harness, THIRD)
            senders = [await harness.sender(name) for name in (ORIGIN, THIRD)]
            async with (
                Load(senders, per_s=per_s, partitions=range(COUNTS[0]), by_key_share=0.9),
                accounts.sending([harness.cluster.addresses(name).app for name in (ORIGIN, THIRD)]),
            ):
                await settled(senders[0], 50)
                yield harness
                await settled(senders[0], 50)
        except BaseException as error:
            error.add_note(harness.logs())
            raise


async def short_freeze(harness: Harness, victim: str, gate: Path) -> None:
    """Freeze the victim briefly, while the split continues on the other members."""
    harness.pause(victim)
    await asyncio.to_thread(gate.unlink)
    await asyncio.sleep(SHORT_FREEZE_S)
    harness.resume(victim)


async def loss(harness: SplitHarness, victim: str, gate: Path) -> None:
    """Kill the owner, or freeze the origin, until other members own its partitions."""
    member_id = (await harness.status(victim)).member_id

    async def replaced() -> bool:
        return all(row.owner not in (0, member_id) for row in await harness.table(THIRD))

    if victim == OWNER:
        await harness.kill(victim)
    else:
        harness.pause(victim)
    await asyncio.to_thread(gate.unlink)
    await eventually(replaced, f"{victim} owns nothing")
    if victim == OWNER:
        await asyncio.to_thread(harness.cluster.restart, victim)
    else:
        await harness.accounts.taken_from(victim)
        harness.resume(victim)


async def split_until(harness: Harness, count: int, step: str, gate: Path) -> None:
    reached = gate.with_suffix(".reached").exists
    if step == "writing":
        await eventually(reached, "a write is under way")
    await insist(harness, THIRD, "Split", partitions=count)
    await eventually(reached, f"the split has come to {gate.name}")


async def with_faults(folder: Path, fault: Fault, step: str, per_s: float) -> SplitHarness:
    """Run two splits with `fault` injected at `step`; an empty step injects it without splits."""
    async with loaded(folder, SHORT_LEASE_MS if fault is loss else LONG_LEASE_MS, per_s) as harness:
        for count, victim in zip(COUNTS[1:], (OWNER, ORIGIN), strict=True):
            (gate := harness.notes / f"{step}-{victim}").touch()
            if step:
                await split_until(harness, count, step, gate)
            await fault(harness, victim, gate)
            await harness.wait_spread(3, count if step else COUNTS[0])
            unknown = sum(one.outcome is Outcome.UNKNOWN for one in harness.sent)
            harness.unknown[victim] = unknown - sum(harness.unknown.values())
    return harness


def pauses_ms(notes: Path) -> dict[str, list[float]]:
    """Return the times from on_revoked to the last resulting on_assigned, by move or split."""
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


async def calm(folder: Path, per_s: float) -> SplitHarness:
    async with loaded(folder, LONG_LEASE_MS, per_s) as harness:
        for count in COUNTS[1:]:
            await insist(harness, THIRD, "Split", partitions=count)
            await harness.wait_spread(3, count)
        assert not (await cli(harness, THIRD, "drain", ORIGIN)).returncode
    for what, pauses in pauses_ms(harness.notes).items():
        middle, longest = statistics.median(pauses), max(pauses)
        print(f"{what}: {len(pauses)} pauses, median {middle:.0f} ms, longest {longest:.0f} ms")
    return harness


def row(title: str, harness: SplitHarness) -> str:
    """Check the history, which raises on a violation, and format the run as a table row."""
    outcomes, counts = harness.judge().outcomes, harness.accounts.counts
    assert outcomes[Outcome.UNKNOWN] == sum(harness.unknown.values()), "unknown without a fault"
    figures = (
        *(outcomes[one] for one in (Outcome.ACKNOWLEDGED, Outcome.REFUSED)),
        *(harness.unknown.get(victim, 0) for victim in (OWNER, ORIGIN)),
        *(counts[name] for name in ("effects", "unknown", "fenced")),
    )
    return f"| {title} | {' | '.join(f'{figure:,}' for figure in figures)} |"


async def main(per_s: float = 1_000) -> None:
    with TemporaryDirectory(prefix="parti-split-") as name:
        first = row("none | split", await calm(Path(name), per_s))
    print(TITLES, first, sep="\n")
    for fault, step in [*product((short_freeze, loss), STEPS), (loss, "")]:
        with TemporaryDirectory(prefix="parti-split-") as name:
            harness = await with_faults(Path(name), fault, step, per_s)
            print(row(f"{fault.__name__} | {step or 'no split'}", harness), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
