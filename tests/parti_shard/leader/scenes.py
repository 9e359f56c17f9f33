"""A coordinator with its table, in the situations that tests start from."""

from typing import Any

from msgspec.structs import replace

from parti_shard.leader.coordinator import Coordinator
from parti_shard.leases.lease import LeaseKeeper
from parti_shard.limits import LeaseTimes
from parti_shard.protocol.member_frames import Renew
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    Command,
    Intent,
    NewMember,
    OpenSession,
    Raise,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Phase, Table

TIMES = LeaseTimes(ttl_ms=1_000)
POLICY = Policy(moves_in_flight_max=2, move_deadline_ms=3_000)


class Scene:
    """A leader, its table, and members that renew on request."""

    def __init__(self, members: int = 2, partitions: int = 4) -> None:
        names: list[Any] = list(range(1, members + 1))
        self.table = Table.initial("c", partitions, POLICY, NewMember(names[0], "a-1", "x"))
        for name in names[1:]:
            self.table.member_added(self.table.applied_index, NewMember(name, f"a-{name}", "x"))
        self.keeper = LeaseKeeper(TIMES)
        self.coordinator = Coordinator(self.table, self.keeper)
        self.now_ms, self.seq = 0, 0
        nothing: Any = 0
        self.apply([OpenSession(name, nothing, name, f"a-{name}", "x") for name in names])
        self.coordinator.became_leader(0)

    def apply(self, commands: list[Command]) -> None:
        index: Any = self.table.applied_index + 1
        for command in commands:
            assert self.table.apply(index, self.now_ms, command).ok, command
        self.coordinator.table_changed(self.table.take_changed(), self.now_ms)
        self.coordinator.check_invariants()

    def reopen(self, member: Any) -> None:
        """The member comes back with a new session."""
        record = self.table.members[member]
        self.apply([OpenSession(member, record.last_session, 100 + member, record.name, "x")])

    def renew(
        self,
        member: Any,
        released: Any = (),
        *,
        ready: bool = True,
        drain: bool = False,
        load: Any = (),
    ) -> None:
        self.seq += 1
        session = self.table.members[member].session
        index = self.table.applied_index
        renew = Renew(session, member, self.seq, self.seq - 1, index, ready, drain, released, load)
        assert self.coordinator.renewal(renew, self.now_ms) is None

    def poll(self, after_ms: int = 0) -> list[Command]:
        self.now_ms += after_ms
        commands = [command for batch in self.coordinator.poll(self.now_ms) for command in batch]
        self.coordinator.check_invariants()
        return commands

    def settle(self, after_ms: int = 0) -> list[Command]:
        """Apply what is proposed and let holders release, until nothing more comes."""
        done: list[Command] = []
        commands = self.poll(after_ms)
        for _ in range(50):
            if not commands:
                return done
            done += commands
            self.apply(commands)
            for partition, phase in enumerate(self.table.phase):
                if phase == Phase.REVOKING:
                    owner = self.table.owner[partition]
                    self.renew(owner, ((partition, self.table.epoch[partition]),))
            commands = self.poll()
        raise AssertionError(("placement does not converge", self.coordinator.event_log()))


def settled(partitions: int = 4) -> Scene:
    """Return a scene in which both members own half of the partitions each."""
    scene = Scene(partitions=partitions)
    scene.renew(1)
    scene.renew(2)
    scene.settle()
    scene.settle(after_ms=500)
    assert sorted(scene.table.owner) == [1] * (partitions // 2) + [2] * (partitions // 2)
    return scene


PATIENT = replace(POLICY, move_patience_ms=10_000, rebalance=False)
A: Any = 1
B: Any = 2
C: Any = 3
P: Any = 0
EPOCH: Any = 1


def owned_by_a(partitions: int = 1, level: int = 3) -> Scene:
    """Return a scene in which A owns every partition, B can receive, and C is cordoned."""
    scene = Scene(members=3, partitions=partitions)
    scene.apply([Raise(each) for each in range(2, level + 1)])
    scene.apply([SetPolicy(PATIENT), SetIntent(C, Intent.CORDON)])
    scene.renew(A)
    scene.settle()
    scene.renew(B)
    scene.renew(C)
    return scene


def draining() -> Scene:
    """Return a scene in which the move of A's only partition to B is announced."""
    scene = owned_by_a()
    scene.apply([SetIntent(A, Intent.DRAIN)])
    commands = scene.poll()
    assert commands == [Announce(P, EPOCH, B, Cause.DRAIN)]
    scene.apply(commands)
    return scene
