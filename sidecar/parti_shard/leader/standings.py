"""The members' latest reports, and the placement standings that the leader derives from them."""

from parti_shard.ids import MemberId, PartitionId
from parti_shard.leases.lease import LeaseKeeper
from parti_shard.placement.eligibility import Report, Standing, judge, receivers
from parti_shard.placement.failing_workers import (
    FailingEverywhere,
    Judged,
    cordon_failing,
    failed_everywhere,
)
from parti_shard.placement.flapping import Flapping
from parti_shard.protocol.member_frames import Renew
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.table import Table


class Standings:
    """Which members may receive, keep or must give up partitions, and why. Empty on followers."""

    def __init__(self, table: Table, keeper: LeaseKeeper) -> None:
        self._table = table
        self._keeper = keeper
        self.reports: dict[MemberId, Report] = {}
        self.of: dict[MemberId, Standing] = {}
        self.reasons: dict[MemberId, str] = {}
        self.receivers: frozenset[MemberId] = frozenset()
        self.failing_everywhere = FailingEverywhere()
        self.flapping = Flapping()  # not cleared: losses still count when this member leads again
        self.waiting: dict[MemberId, str] = {}  # the flapping members, with the reasons
        # The partitions that each member's worker has failed to start in its current session.
        self.failed: dict[MemberId, frozenset[PartitionId]] = {}
        # The members that this leader saw fail as owners, and not leave gracefully since then.
        self.crashed: set[MemberId] = set()

    def clear(self) -> None:
        self.reports, self.of, self.reasons, self.receivers = {}, {}, {}, frozenset()
        self.waiting, self.failed, self.crashed = {}, {}, set()
        self.failing_everywhere.clear()

    def record(self, renew: Renew, now_ms: int) -> bool:
        """Store a renewal's report; return whether it differs in a way that affects placement."""
        report = Report(
            renew.session,
            renew.worker_ready,
            renew.draining,
            renew.applied_index,
            now_ms,
            self._keeper.is_deaf(renew.member),
            frozenset(partition for partition, count in renew.load if not count),
            {each.partition: each for each in renew.suspects},
        )
        before = self.reports.get(renew.member)
        self.reports[renew.member] = report
        self.flapping.renewed(renew.member, now_ms)
        if before is None or before.session != report.session:
            self.failed[renew.member] = report.not_taken
        elif report.not_taken:
            self.failed[renew.member] |= report.not_taken
        return before is None or _standing_fields(before) != _standing_fields(report)

    def reevaluate(self, now_ms: int) -> dict[MemberId, str]:
        """Judge every member again, and return the reasons that have changed."""
        members = self._table.members
        self.reports = {m: report for m, report in self.reports.items() if m in members}
        self.failed = {member: self.failed[member] for member in self.reports}
        judged = self.judge_all()
        self.crashed = {member for member in members if self._has_crashed(member, judged)}
        failed_by_member = {member: report.not_taken for member, report in self.reports.items()}
        self.failing_everywhere.follow(failed_everywhere(judged, failed_by_member), now_ms)
        judged = cordon_failing(judged, failed_by_member, self.failing_everywhere.partitions)
        self.waiting = self.flapping.reasons(judged)
        judged |= {member: (Standing.CORDONED, why) for member, why in self.waiting.items()}
        self.of = {member: standing for member, (standing, _) in judged.items()}
        self.receivers = receivers(self.of)
        before, self.reasons = self.reasons, {m: reason for m, (_, reason) in judged.items()}
        return {m: reason for m, reason in self.reasons.items() if before.get(m) != reason}

    def keeps_suspect(self, member: MemberId, partition: PartitionId) -> bool:
        """Return whether a member must get a partition, because that may have killed its worker."""
        has_suspects = member in self.of and self.of[member].has_suspects
        return has_suspects and partition in self.reports[member].suspects

    def check_invariants(self) -> None:
        """Assert that the standings follow from the reports. Valid if none awaits `reevaluate`."""
        failed_by_member = {member: report.not_taken for member, report in self.reports.items()}
        everywhere = self.failing_everywhere.partitions
        judged = cordon_failing(self.judge_all(), failed_by_member, everywhere)
        for member, (standing, _) in judged.items():
            # A deaf session is stopped without a new judgement; its expiry brings one.
            stopped = self._keeper.is_stopped(self._table.members[member].session)
            due = Standing.CORDONED if member in self.waiting else standing
            assert stopped or self.of[member] is due, (member, self.of[member], due)

    def _has_crashed(self, member: MemberId, judged: Judged) -> bool:
        """Return whether a member last had to give up its partitions because of a failure."""
        report, intent = self.reports.get(member), self._table.members[member].intent
        if intent is Intent.DRAIN or (report is not None and report.draining):
            return False
        is_out = judged[member][0] in (Standing.KEEPS, Standing.SHEDS, Standing.AWAITS_WORKER)
        return member in self.crashed or (is_out and member in self._table.owner)

    def judge_all(self) -> Judged:
        """Return what the table and the reports say of each member now, without changing `of`."""
        return {
            member: judge(
                record, self.reports.get(member), stopped=self._keeper.is_stopped(record.session)
            )
            for member, record in self._table.members.items()
        }


def _standing_fields(report: Report) -> tuple[object, ...]:
    """Return the fields of a member's report that affect placement."""
    partitions = report.not_taken, report.suspects.keys()
    return report.session, report.worker_ready, report.draining, report.deaf, partitions
