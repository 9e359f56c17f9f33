"""The leader's duties: leases, ownership and membership.

Leadership starts once an entry of the leader's own term is applied, so that the table is complete.
All its state is cleared when leadership is lost. The coordinator's commands enter the log in the
term in which they were decided, or never: the replica drops queued proposals when it steps down.
"""

from collections.abc import Callable, Sequence

from parti_kv.store import KvStore
from parti_raft.replica.replica import Replica
from parti_shard.errors import Failure, MalformedFrameError, Reason
from parti_shard.ids import LogIndex, MemberId, PartitionId
from parti_shard.leader.coordinator import Coordinator
from parti_shard.leader.level_upgrade import LevelUpgrade
from parti_shard.leader.tags import BatchTag, OwnTag, RemoteTag, RoundTag
from parti_shard.leader.voters import Voters, VotersTag
from parti_shard.leases.lease import LeaseKeeper
from parti_shard.limits import LeaseTimes
from parti_shard.protocol.member_frames import (
    Frame,
    Propose,
    Proposed,
    Renew,
    RenewRefusal,
    RenewRefused,
)
from parti_shard.state_machine.command_codec import decode_batch, encode_batch
from parti_shard.state_machine.commands import FORWARDABLE, Outcome
from parti_shard.state_machine.table import Table


def check_received(sender: MemberId, frame: Renew | Propose) -> None:
    """Raise MalformedFrameError for a renewal for another member, or a leader-only command."""
    if isinstance(frame, Renew):
        if frame.member != sender:
            raise MalformedFrameError(f"member {sender:016x} renews for {frame.member:016x}")
        return
    _, commands = decode_batch(frame.batch)
    if not all(isinstance(command, FORWARDABLE) for command in commands):
        raise MalformedFrameError("a command that only a leader may propose was forwarded")


class Leadership:
    """Runs the leader's duties; idle on followers. `send` sends a frame to a member."""

    def __init__(
        self,
        table: Table,
        store: KvStore,
        replica: Replica,
        send: Callable[[MemberId, Frame], None],
        wall_unix_ms: Callable[[], int],
        level_upgrade: LevelUpgrade,
    ) -> None:
        self.level_upgrade = level_upgrade
        self.keeper = LeaseKeeper(LeaseTimes())
        self.coordinator = Coordinator(table, self.keeper, store)
        self.voters = Voters(table, replica, self.coordinator.report)
        self._table = table
        self._replica = replica
        self._send = send
        self._wall_unix_ms = wall_unix_ms
        self._term = 0  # the term in which this member leads; 0 if it does not
        self._followed_index = LogIndex(0)
        self._attention = False

    # --- inputs ----------------------------------------------------------------------------

    def follow(self, changed: Sequence[PartitionId], now_ms: int) -> None:
        """Track leadership changes and pass applied entries on to the coordinator.

        A dropped proposal is decided again at the next input or tick, never within the same
        `Member.poll`: during a leadership transfer every proposal is dropped, so the loop would not
        end.
        """
        replica = self._replica
        term = replica.raw.term if replica.leads_with_own_entry else 0
        if term != self._term:
            self._term = term
            self._attention = True
            self.coordinator.lost_leadership()
            if term:
                self.keeper.use(LeaseTimes(self._table.lease_ttl_ms))
                self.coordinator.became_leader(now_ms)
                self.voters.became_leader(now_ms)
        elif term and self._table.applied_index != self._followed_index:
            self.coordinator.table_changed(changed, now_ms)
            self._attention = True
        self._followed_index = self._table.applied_index

    def tick(self) -> None:
        """Make the next `act` check its deadlines."""
        self._attention = True

    def receive(self, sender: MemberId, frame: Renew | Propose, now_ms: int) -> None:
        """Handle a renewal or forwarded proposal that `check_received` has validated."""
        self._attention = True
        if isinstance(frame, Propose):
            self._take_over(sender, frame)
            return
        # Only a member that has applied as much as the sender can tell that the sender was removed.
        # One that is behind, such as a deposed leader, may not have seen it join.
        knows_all = self._table.applied_index >= frame.applied_index
        if knows_all and sender not in self._table.members:
            refusal: RenewRefusal | None = RenewRefusal.UNKNOWN_MEMBER
        else:
            refusal = self.coordinator.renewal(frame, now_ms)
        if refusal is not None:
            self._send(sender, RenewRefused(frame.seq, frame.session, refusal))

    def applied(self, tag: OwnTag, value: object) -> None:
        """Handle an applied batch, whose outcomes are `value`, or an applied membership change."""
        if isinstance(tag, VotersTag):
            self.voters.settled()
            return
        assert isinstance(value, list)
        outcomes: list[Outcome] = value
        if isinstance(tag, RemoteTag):
            self._answer(tag, Reason.OK, outcomes[-1], self._table.applied_index)
            return
        for command, outcome in zip(tag.commands, outcomes, strict=True):
            if not outcome.ok:
                self.coordinator.rejected(command)

    def not_applied(self, tag: OwnTag, failure: Failure) -> None:
        """Handle a proposal that was dropped or whose outcome is unknown."""
        if isinstance(tag, VotersTag):
            self.voters.settled()
        elif isinstance(tag, RemoteTag):
            self._answer(tag, failure.reason, Outcome(), LogIndex(0))
        else:
            self.coordinator.dropped(tag.commands)

    def round_confirmed(self, tag: RoundTag, read_index: LogIndex, now_ms: int) -> None:
        """Acknowledge the renewals of a read round that a quorum has confirmed."""
        for member, answer in self.keeper.confirmed(tag.context, read_index, now_ms):
            self._send(member, answer)

    def round_lost(self, tag: RoundTag) -> None:
        """Discard a read round that will not be confirmed, making room for another."""
        self.keeper.round_lost(tag.context)

    # --- outputs -----------------------------------------------------------------------------

    def act(self, now_ms: int) -> None:
        """Propose pending commands and start the read round that renewals are waiting for.

        Does nothing if leadership ended since `follow`. In particular it must not start a read
        round, which Raft would forward to the next leader.
        """
        if not self._attention or not self._in_force():
            return
        self._attention = False
        self.coordinator.discount_pause(now_ms)
        for commands in (*self.coordinator.poll(now_ms), *self.level_upgrade.poll(now_ms)):
            tag = BatchTag(tuple(commands))
            self._replica.propose(
                tag, encode_batch(self._wall_unix_ms(), commands, self._table.level)
            )
        context = self.keeper.begin_round(now_ms)
        if context is not None:
            self._replica.read(RoundTag(context))
        self.voters.act(now_ms)

    def _in_force(self) -> bool:
        replica = self._replica
        return self._term != 0 and replica.is_leader and replica.raw.term == self._term

    def _take_over(self, sender: MemberId, frame: Propose) -> None:
        tag = RemoteTag(sender, frame.request_id)
        if sender not in self._table.members:
            self._answer(tag, Reason.UNKNOWN_MEMBER, Outcome(), self._table.applied_index)
        elif not self._term:
            self._answer(tag, Reason.NO_LEADER, Outcome(), LogIndex(0))
        else:
            self._replica.propose(tag, frame.batch)

    def _answer(self, tag: RemoteTag, reason: Reason, outcome: Outcome, index: LogIndex) -> None:
        answer = Proposed(tag.request_id, reason, outcome.rejection, outcome.value, index)
        self._send(tag.member, answer)
