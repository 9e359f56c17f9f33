"""One member of the durable Raft group that `group.py` measures.

It has the real replica, engine, storage and peer links, and a state machine that only counts. It
reads `start ADDRESS...` with the peers' addresses from stdin. The leader then reads lines of `run
WRITERS COMMANDS_PER_BATCH SECONDS` and answers each with one JSON line.
"""

import asyncio
import json
import random
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import uvloop

from parti_common.clocks import lease_clock_ms
from parti_common.net.grpc_transport import bind
from parti_proto import peer_pb2
from parti_raft.codec import decode_message, encode_message
from parti_raft.confchange import ConfChange
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import PersistJob, ReplicaLimits, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, MemberId, Message, Snapshot, Term
from parti_shard.errors import Failure
from parti_shard.member.effects import Effects
from parti_sidecar.driver.engine import Engine
from parti_sidecar.peer_api.dialling import STREAM_LIMITS
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.inbound_streams import Members
from parti_sidecar.peer_api.leader_calls import LeaderCalls
from parti_sidecar.peer_api.locator import PeerLocator
from parti_sidecar.peer_api.outbound_links import PeerLinks
from parti_sidecar.peer_api.relay import Relay
from parti_sidecar.peer_api.service import PeerService
from parti_sidecar.peer_api.stream_calls import add_peer_streams
from parti_sidecar.process.supervisor import settle_memory
from parti_sidecar.rpc.guard import RpcGuard
from parti_sidecar.rpc.http2_server import Http2Server
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.rpc.socket_listener import OpenStreams
from parti_sidecar.running.peers import PeerHandshake
from parti_sidecar.storage.base import WriteBatch
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.bench.stats import Load

CLUSTER = "bench"
MEMBERS = tuple(MemberId(n) for n in (1, 2, 3))
COMMAND = b"c" * 64
TICK_MS = 50


class Counter:
    """Counts what it applies: the cost of a state machine is not what is measured here."""

    def __init__(self) -> None:
        self.applied = 0

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        start = self.applied
        self.applied += len(commands)
        return range(start, self.applied)

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        raise AssertionError("the group's members never change")

    def freeze(self) -> Iterator[bytes]:
        return iter((self.applied.to_bytes(8, "little"),))

    def restore(self, index: LogIndex, data: bytes) -> None:
        self.applied = int.from_bytes(data, "little")


class ReplicaAdapter:
    """Adapts a replica to the interface that the engine drives."""

    def __init__(self, replica: Replica) -> None:
        self.replica = replica

    def tick(self, now_ms: int) -> None:
        self.replica.tick()

    def receive(
        self, sender: MemberId, raft: Sequence[bytes], session: Sequence[bytes], now_ms: int
    ) -> None:
        self.replica.receive([decode_message(data) for data in raft])

    def receive_snapshot(self, message: Message) -> None:
        self.replica.receive([message])

    def persisted(self, job: PersistJob) -> None:
        self.replica.persisted(job)

    def poll(self, now_ms: int) -> Effects:
        output = self.replica.poll()
        effects = Effects(jobs=output.jobs, applied=output.applied)
        for message in output.messages:
            effects.frame(message.to).raft.append(encode_message(message))
        assert not output.dropped, f"commands were dropped: {output.dropped[:3]}"
        return effects


class GroupSidecar:
    """The subset of the sidecar's host interface that peer frames need."""

    def __init__(self, me: MemberId) -> None:
        self.me = me
        self.addresses: dict[MemberId, str] = {}
        self.engine: Engine | None = None
        self.adapter: ReplicaAdapter | None = None
        self.member = None
        self.router = None
        self.credentials = None  # no TLS
        self.newest_level = 1
        self.membership = SimpleNamespace(cluster_id=CLUSTER, incarnation=0)

    def check_handshake(self, handshake: PeerHandshake) -> Failure | None:
        return None

    def peer_heard(self, handshake: PeerHandshake) -> None:
        pass

    def peer_answered(self, member: MemberId, level: int) -> None:
        pass

    def able_for_ms(self) -> int:
        return 0

    def peer_able_for(self, sender: MemberId, able_for_ms: int) -> None:
        pass

    def peer_frame(self, sender: MemberId, raft: Sequence[bytes], session: Sequence[bytes]) -> None:
        if self.adapter is not None and self.engine is not None:
            self.adapter.receive(sender, raft, session, lease_clock_ms())
            self.engine.touch()

    def peer_unreachable(self, member: MemberId) -> None:
        if self.adapter is not None:
            self.adapter.replica.report_unreachable(member)

    @property
    def locator(self):
        return PeerLocator(self)

    def address_of(self, member: MemberId) -> str:
        return self.addresses[member]

    def settle(self) -> None:
        pass

    def now_ms(self) -> int:
        return lease_clock_ms()

    def fail(self, error: BaseException) -> None:
        sys.stderr.write(f"{error!r}\n")
        sys.exit(1)


def deliver(effects: Effects) -> None:
    """Resolve the futures of applied commands."""
    for future, value in effects.applied:
        assert isinstance(future, asyncio.Future)
        future.set_result(value)


def begin(sidecar: GroupSidecar, data_dir: Path, address: str) -> Engine:
    """Create a new disk for a group of three voters, and start the engine on it."""
    storage = SqliteStorage(data_dir, sidecar.me)
    storage.load()
    start = Snapshot(LogIndex(1), Term(1), ConfState(voters=MEMBERS), bytes(8))
    state = HardState(Term(1), MemberId(0), LogIndex(1))
    storage.write(WriteBatch(hard_state=state, snapshot=start))
    replica = Replica(
        sidecar.me,
        Counter(),
        ReplicaLimits(),
        RestoredState(state, start, start.index, start.term),
        random.Random(sidecar.me).randint,
    )
    sidecar.adapter = ReplicaAdapter(replica)
    router: Any = None  # frames only: nothing is forwarded in this group
    links = PeerLinks(sidecar, router, LocalPeer(CLUSTER, sidecar.me, address))  # type: ignore[arg-type]
    engine = Engine(
        sidecar.adapter,
        storage,
        links,
        clock=lease_clock_ms,
        tick_ms=TICK_MS,
        deliver=deliver,
        fail=sidecar.fail,
        on_commit=lambda _stats: None,
    )
    sidecar.engine = engine
    engine.start()
    return engine


async def run(sidecar: GroupSidecar, writers: int, batch: int, seconds: float) -> Load:
    """Measure closed-loop writers at the leader, each proposing `batch` commands at once."""
    assert sidecar.adapter is not None
    assert sidecar.engine is not None
    replica, engine = sidecar.adapter.replica, sidecar.engine
    loop = asyncio.get_running_loop()
    latencies: list[float] = []
    begun = time.perf_counter()
    end = begun + seconds

    async def writer() -> None:
        now = time.perf_counter()
        while now < end:
            futures: list[asyncio.Future[object]] = []
            for _ in range(batch):
                future = loop.create_future()
                replica.propose(future, COMMAND)
                futures.append(future)
            engine.touch()
            for future in futures:
                await future
            after = time.perf_counter()
            latencies.append(after - now)
            now = after

    await asyncio.gather(*(writer() for _ in range(writers)))
    return Load.of(time.perf_counter() - begun, latencies, per_item=batch)


async def serve(me: MemberId, data_dir: Path) -> None:
    """Listen, print the address, and execute the commands from stdin."""
    sidecar = GroupSidecar(me)
    meter = RpcMeter()
    server, streams = Http2Server(STREAM_LIMITS, meter.limits_reached, 64), OpenStreams(64)
    add_peer_streams(server, Members(sidecar, meter), Relay(sidecar, 0), streams)  # type: ignore[arg-type]
    service = PeerService(sidecar, meter, LeaderCalls(sidecar))  # type: ignore[arg-type]
    descriptor = peer_pb2.DESCRIPTOR.services_by_name["Peer"]
    server.add_generic_rpc_handlers((RpcGuard(meter).service(descriptor, service),))
    address = bind(server, "127.0.0.1:0")
    await server.start()
    print(address, flush=True)
    loop = asyncio.get_running_loop()
    engine: Engine | None = None
    while line := (await loop.run_in_executor(None, sys.stdin.readline)).split():
        if line[0] == "start":
            sidecar.addresses = dict(zip(MEMBERS, line[1:], strict=True))
            engine = begin(sidecar, data_dir, address)
            settle_memory()
            if me == MEMBERS[0]:
                await lead(sidecar, engine)
                print("leading", flush=True)
        else:
            load = await run(sidecar, int(line[1]), int(line[2]), float(line[3]))
            print(json.dumps(asdict(load)), flush=True)
    if engine is not None:
        engine.stop()
    await streams.end_all()
    await server.stop(0)


async def lead(sidecar: GroupSidecar, engine: Engine) -> None:
    """Campaign until this member leads."""
    assert sidecar.adapter is not None
    replica = sidecar.adapter.replica
    for _ in range(100):
        if replica.leads_with_own_entry:
            return
        if not replica.is_leader:
            replica.raw.campaign()
            engine.touch()
        await asyncio.sleep(0.1)
    raise AssertionError("no leader within 10 s")


if __name__ == "__main__":
    uvloop.run(serve(MemberId(int(sys.argv[1])), Path(sys.argv[2])))
