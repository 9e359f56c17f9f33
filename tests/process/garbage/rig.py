"""Two members with TLS whose processes do not collect garbage, and the check of an operation."""

import asyncio
import gc
import json
import os
import signal
import sys
import time
from collections import Counter, defaultdict
from contextlib import asynccontextmanager, suppress
from unittest.mock import patch

import pytest

import parti
from parti_cli.dev import entity_host, launching
from parti_cli.dev.settings import sidecar_flags
from parti_cli.errors import CliError
from parti_proto import app_pb2
from tests.process import forking
from tests.process.garbage.census import LIBC, Census, take_census, with_census
from tests.process.gateway.harness import GatewayHarness
from tests.process.harness import WAIT_S
from tests.process.insisting import insist
from tests.process.ports import claimed_base_port
from tests.support.waiting import eventually

MEMBERS = ("m1", "m2")
CLIENT = "the client"
PARTITIONS = 4
TIMES = 20
GARBAGE_BYTES_MAX = 8 << 10  # of one operation in one process
# How long each attempt waits for descriptors and tasks to return to their level.
ATTEMPTS_S = (0.0, 1.0, WAIT_S)
# On a busy machine, no lease runs out and no worker is dropped. Each kill costs a whole lease.
SETTINGS = ("lease_ttl_ms=10s", "worker_silence_ms=60s", "worker_grace_ms=60s", "voters_max=1")


class Rig(GatewayHarness):
    """Its clients call m1, which is the leader."""

    def __init__(self, folder):
        super().__init__(folder)
        self.findings = []
        self.owners = [MEMBERS[number % len(MEMBERS)] for number in range(PARTITIONS)]

    async def start(self, application, arguments, options):
        self._uses_sdk = application.endswith("_worker")
        module = "tests.process.garbage.applications"
        self._stack.enter_context(patch.dict(os.environ, PARTI_HOST_APP_GRACE_MS="60s"))
        base_port = self._stack.enter_context(claimed_base_port())
        await asyncio.to_thread(
            self._stack.enter_context(self.cluster).up,
            len(MEMBERS),
            partitions=PARTITIONS,
            worker=[sys.executable, "-m", module, application, str(self.notes)],
            base_port=base_port,
            sidecar_arguments=[*sidecar_flags(SETTINGS), *arguments],
            tls=True,
            **options,
        )
        policy = (await self.status("m1")).policy
        policy.rebalance, policy.move_patience_ms = False, 0
        await insist(self, "m1", "SetPolicy", policy=policy)
        await self.move_to_owners()
        self.addresses = self.cluster.addresses("m1")
        self.client = await self._stack.enter_async_context(parti.Client(self.addresses.app))
        self.sync_client = self._stack.enter_context(parti.SyncClient(self.addresses.app))
        self._last = await self._censuses()

    async def move_to_owners(self, *, until_served=True):
        """Wait until no partition is served elsewhere than `owners` says, or each is served."""
        members = await self.members("m1")

        async def have_moved():
            table = await self.table("m1")
            served = [row for row in table if row.phase == app_pb2.PHASE_OWNED]
            wrong = [x for x in served if x.owner != members[self.owners[x.partition]].member_id]
            for row in wrong:
                with suppress(CliError):  # it is moving, or the target's worker is still starting
                    await self.move(row.partition, self.owners[row.partition], "m1")
            return not wrong and (len(served) == PARTITIONS or not until_served)

        await eventually(have_moved, f"the partitions move to {self.owners}")

    async def check(self, title, operations, *, with_client, count=TIMES):
        """Record a finding if each attempt at `count` operations leaves something in a process.

        A leak shows every time, unlike a pool that fills or memory that another thread frees.
        `with_client` includes this process, for operations that use only parti's clients.
        """
        lasting = None
        for patience_s in ATTEMPTS_S:
            await operations()
            left = await self._left(patience_s, count, () if with_client else (CLIENT,))
            lasting = {key: left[key] for key in left if lasting is None or key in lasting}
            if not lasting:
                return
        self.findings += [f"{title}: {key}: {text}" for key, text in lasting.items()]

    async def _left(self, patience_s, count, ignored):
        """Return what has remained since the last census."""
        before, deadline = self._last, time.monotonic() + patience_s
        freed, cycles = Counter(), defaultdict(Counter)
        while True:
            left, self._last = {}, await self._censuses()
            for name in self._last.keys() - ignored:
                census = self._last[name]
                freed[name] += census.freed_bytes
                cycles[name].update(census.cycles)
                for what in ("descriptors", "tasks"):
                    # A pool for `count` operations cannot grow by this much in every attempt.
                    more = getattr(census, what) - getattr(before[name], what)
                    if more > min(count, TIMES) / len(ATTEMPTS_S):
                        left[f"{what} of {name}"] = f"{more} more"
            if not left or time.monotonic() > deadline:
                break
            await asyncio.sleep(patience_s / 10)
        for name, size in freed.items():
            if size >= max(count, TIMES) * GARBAGE_BYTES_MAX:
                left[f"garbage of {name}"] = f"{size >> 10} KiB behind {dict(cycles[name])}"
        return left

    async def _censuses(self):
        own = take_census()  # first, because grpcio keeps the connections of uncollected calls
        files = await self._signal(signal.SIGUSR2, "each process reports")
        found = {name: Census(*json.loads(file.read_text())) for name, file in files.items()}
        return found | {CLIENT: own}

    async def check_regular_collection(self):
        """Assert that each idle process collects a cycle. No other check may follow."""
        await self._signal(signal.SIGUSR1, "each process collects its garbage")

    async def _signal(self, number, what):
        files = {name: self.notes / str(pid) for name, pid in self._processes()}
        for file in files.values():
            await eventually(file.with_suffix(".ready").exists, "it handles the signal")
            file.unlink(missing_ok=True)
            os.kill(int(file.name), number)
        await eventually(lambda: all(file.exists() for file in files.values()), what)
        return files

    def _processes(self):
        for member in map(self.cluster.member, MEMBERS):
            yield f"{member.name}'s sidecar", member.sidecar.pid
            if self._uses_sdk:
                yield f"{member.name}'s worker", member.worker.pid
            if member.host:
                yield f"{member.name}'s host", member.host.pid
            if member.addresses.gateway:
                yield f"{member.name}'s gateway", self.gateway_pid(member.name)


@asynccontextmanager
async def uncollected_cluster(folder, application, *arguments, **options):
    """Yield a rig, and fail with all its findings at the end."""
    if not hasattr(LIBC, "mallinfo2"):
        pytest.skip("the census needs glibc 2.33 or later")
    rig = Rig(folder)

    def spawn(command, **named):
        return forking.spawn(with_census(command, rig.notes), **named)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(launching, "spawn", spawn)
        patch.setattr(entity_host, "spawn", spawn)
        gc.disable()
        try:
            await rig.start(application, arguments, options)
            yield rig
        except BaseException as error:
            error.add_note(rig.logs())
            raise
        finally:
            gc.enable()
            await rig.close()
    assert not rig.findings, "\n".join(rig.findings)
