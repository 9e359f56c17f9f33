"""Running drivers in one process: real members, engines and storage threads; no gRPC between them.

Links are replaced by calls into the other driver on the event loop. Timing is short but real, so
tests wait for conditions with a deadline.
"""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_shard.ids import MemberId
from parti_shard.limits import PROTOCOL_VERSION
from parti_shard.member.member import Member
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.driver import driver as driver_module
from parti_sidecar.driver.driver import Driver
from parti_sidecar.membership import initial_state, join
from parti_sidecar.metrics.meters import Meters
from parti_sidecar.process.supervisor import Supervisor
from parti_sidecar.running.sidecar import Admission, Applicant
from tests.support.memory_storage import MemoryDisk, MemoryStorage
from tests.support.waiting import until

DEADLINE_S = 10.0
FAST = SidecarConfig(
    data_dir=Path("unused"),
    partitions=8,
    bootstrap_listen_ms=0,
    lease_ttl_ms=400,
    tick_ms=10,
    heartbeat_ms=20,
    election_ms=100,
    initial_level=1,  # the direct links have no handshake that announces a level
)


@dataclass
class DirectLinks:
    """Replaces `PeerLinks` with direct calls into the other drivers."""

    harness: DriverHarness
    me: MemberId
    forgotten: list[MemberId] = field(default_factory=list)
    heard_of: list[MemberId] = field(default_factory=list)
    closed: bool = False

    def send(self, member: MemberId, raft: list[bytes], session: list[bytes]) -> None:
        assert not self.closed, "nothing is sent over closed links"
        target = self.harness.running.get(member)
        if target is None or {self.me, member} & self.harness.cut:
            return
        asyncio.get_running_loop().call_soon(_give, target, self.me, raft, session)

    def send_snapshot(self, member: MemberId, message: bytes, data: bytes) -> None:
        target, me = self.harness.running.get(member), self.harness.running[self.me]
        ok = target is not None and not {self.me, member} & self.harness.cut
        if target is not None and ok:
            target.peer_snapshot(self.me, message, data)
        asyncio.get_running_loop().call_soon(lambda: me.snapshot_sent(member, ok=ok))

    def hold_forwards(self, members: Iterable[MemberId]) -> None:
        assert not (self.closed and list(members)), "no links are opened after the end"

    def failing(self) -> dict[MemberId, str]:
        return {}

    def outdated(self) -> int:
        return 0

    def renew(self) -> None: ...

    def forget(self, member: MemberId) -> None:
        self.forgotten.append(member)

    def heard(self, member: MemberId) -> None:
        self.heard_of.append(member)

    async def close(self) -> None:
        self.closed = True


def _give(
    target: Driver, sender: MemberId, raft: Sequence[bytes], session: Sequence[bytes]
) -> None:
    try:
        target.peer_frame(sender, raft, session)
    except MalformedFrameError:
        pytest.fail("a member of this test sent a malformed frame")


@dataclass
class Run:
    """One run of one driver."""

    driver: Driver
    supervisor: Supervisor
    storage: MemoryStorage

    @property
    def member(self) -> Member:
        assert self.driver.member is not None
        return self.driver.member

    @property
    def failure(self) -> BaseException | None:
        failed = self.supervisor.failed
        return failed.exception() if failed.done() else None

    async def failed(self) -> BaseException:
        await until(lambda: self.failure is not None)
        assert self.failure is not None
        return self.failure


class DriverHarness:
    """Starts and stops drivers by member id; their disks survive restarts."""

    def __init__(self) -> None:
        self.disks: dict[MemberId, MemoryDisk] = {}
        self.running: dict[MemberId, Driver] = {}
        self.runs: dict[MemberId, Run] = {}
        self.cut: set[MemberId] = set()

    def make(self, member: int, **settings: Any) -> Run:
        """Create a driver without starting it."""
        me = MemberId(member)
        storage = MemoryStorage(self.disks.setdefault(me, MemoryDisk()), me)
        config = dataclasses.replace(FAST, name=f"m{member}", **settings)
        supervisor = Supervisor()
        driver = Driver(config, storage, storage.load(), supervisor, Meters())
        self.running[me] = driver
        self.runs[me] = Run(driver, supervisor, storage)
        return self.runs[me]

    async def start(self, member: int, **settings: Any) -> Run:
        run = self.make(member, **settings)
        await run.driver.membership.start(f"127.0.0.1:{6000 + member}")
        return run

    async def found(self, *joiners: int, **settings: Any) -> Run:
        """Start member 1 and the joiners, and wait until each has a live lease."""
        first = await self.start(1, bootstrap=True, cluster_id="c", **settings)
        await until(lambda: not first.driver.why_not_ready())
        for joiner in joiners:
            await self.start(joiner, join=("127.0.0.1:6001",), **settings)
            await until(lambda: not self.runs[MemberId(joiner)].driver.why_not_ready())  # noqa: B023
        return first

    async def three_voters(self) -> None:
        """Wait until every running member has applied the final configuration of three voters.

        The leader lists them already in the joint configuration. A member that is cut off then
        can lose an election that a test expects it to win.
        """

        def is_final(run: Run) -> bool:
            conf = run.member.replica.conf_state
            return len(conf.voters) == 3 and not conf.voters_outgoing

        await until(lambda: all(map(is_final, self.runs.values())))

    async def stop(self, member: int) -> None:
        run = self.runs.pop(MemberId(member))
        del self.running[run.driver.me]
        await run.driver.stop()
        await run.supervisor.cancel_all()
        run.storage.close()

    async def stop_all(self) -> None:
        for member in list(self.runs):
            await self.stop(member)

    async def join(self, _address: str, request: Any, *_options: object) -> Admission:
        """Replace the gRPC join call with a direct call to the leader."""
        leaders = [d for d in self.running.values() if d.member and d.member.is_leader]
        if not leaders:
            raise PartiError(Failure(Reason.NOT_READY, Executed.NO, "no cluster"))
        return await leaders[0].membership.admit(applicant_of(request))


async def refusal(coro: Any) -> tuple[Reason, Executed]:
    with pytest.raises(PartiError) as caught:
        await coro
    return caught.value.failure.reason, caught.value.failure.executed


def applicant(member: int, cluster_id: str = "c", protocol: int = PROTOCOL_VERSION) -> Applicant:
    return Applicant(MemberId(member), "m", f"127.0.0.1:{6000 + member}", "", cluster_id, protocol)


def applicant_of(request: Any) -> Applicant:
    assert request.protocol_version == PROTOCOL_VERSION
    return Applicant(
        MemberId(request.member_id),
        request.name,
        request.address,
        request.zone,
        request.cluster_id,
        request.protocol_version,
        request.returning,
    )


@asynccontextmanager
async def drivers(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    """Yield a harness, and stop all its drivers on exit."""
    harness = DriverHarness()
    monkeypatch.setattr(
        driver_module,
        "PeerLinks",
        lambda sidecar, _router, _local: DirectLinks(harness, sidecar.me),
    )
    monkeypatch.setattr(initial_state, "OLDEST_LEVEL", FAST.initial_level)  # or it would rise
    monkeypatch.setattr(join, "ask", harness.join)
    monkeypatch.setattr(join, "ROUND_AGAIN_LAST_MS", 20)
    try:
        yield harness
    finally:
        await harness.stop_all()
