"""Lists what is wrong at this member, for the live page, `parti members`, `stats` and `top`.

Each problem also has a metric and an alert. The role `reader` sees these texts, so they name
members, kinds and feeds, but quote no key or record.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from parti_common.formats.items import PREFIX as ITEMS_PREFIX
from parti_common.text.problems import CPU_SHORTAGE, ProblemKind, confined_text, link_text
from parti_proto import admin_pb2
from parti_shard.ids import NO_MEMBER
from parti_shard.member.member import Member
from parti_shard.messages.recent_calls import RecentCalls
from parti_shard.state_machine.commands import Intent
from parti_sidecar.metrics.entities import EntityMeter
from parti_sidecar.metrics.feeds import feeds_of
from parti_sidecar.metrics.loop_lag import LoopLagProbe
from parti_sidecar.running.member_states import misses_worker
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.worker_health import unhealthy_text, worker_health
from parti_sidecar.traffic.meter import PERIODS_KEPT

PROBLEMS_MAX: Final = 16  # per member, so that the reports of a large cluster fit into one reply
TEXT_CHARS_MAX: Final = 400
FEEDS_FRESH_MS: Final = 2_000  # reading the checkpoints of many partitions takes long
DEMAND_MS: Final = 60_000  # how long a message shows that a cluster needs workers
CALLS_WINDOW_S: Final = 10
FAILURES_MIN: Final = 3  # in that window; fewer are no problem, however few calls there were
FAILED_PERCENT_MAX: Final = 1  # as in the alerts

_Found = tuple[ProblemKind, str] | tuple[ProblemKind, str, str]  # a link's problem has its peer


def _problem(kind: ProblemKind, text: str, peer: str = "") -> admin_pb2.Problem:
    return admin_pb2.Problem(kind=kind, text=text[:TEXT_CHARS_MAX], peer=peer)


def failing_calls(recent: RecentCalls, now_ms: int) -> str:
    """Return how the application's recent calls fail, or "" if few do.

    Timeouts and rejections also occur in healthy moves and releases, so they count only if most
    calls end that way.
    """
    calls, failed, inconclusive = recent.in_last(CALLS_WINDOW_S, now_ms)
    errors = failed + inconclusive
    if failed >= FAILURES_MIN and 100 * failed > FAILED_PERCENT_MAX * calls:
        return f"over {FAILED_PERCENT_MAX} % of the calls fail in its handlers"
    if errors >= FAILURES_MIN and 2 * errors > calls:
        return "most calls to its handlers time out, are rejected or fail in another call"
    return ""


class Demand:
    """Tells whether a cluster needs workers, because some clusters serve only their store."""

    def __init__(self, *, has_server: bool) -> None:
        self._has_server = has_server  # the settings name an HTTP worker or a gateway's server
        self._accepted = 0
        self._until_ms = 0

    def exists(self, member: Member, now_ms: int) -> bool:
        """Return whether the cluster has or had workers or items, or has lately got messages."""
        stats = member.router.stats
        if stats.accepted != self._accepted or stats.parked_messages:
            self._accepted, self._until_ms = stats.accepted, now_ms + DEMAND_MS
        # A restore or a forced quorum advances all epochs, so such a cluster always counts.
        return (
            self._has_server
            or now_ms < self._until_ms
            or stats.workers_attached > 0
            or any(member.table.epoch)
            or bool(member.store.page(ITEMS_PREFIX, None, 1).items)
        )


def problems_of_worker(member: Member, demand: Demand, now_ms: int) -> Iterator[_Found]:
    """Yield the problems that keep this member, or the whole cluster, from serving."""
    for suspect in member.router.suspects(now_ms):
        if suspect.is_confined:
            yield ProblemKind.CONFINED, confined_text(suspect.partition, suspect.cause)
    is_unserved = not any(member.table.owner) and demand.exists(member, now_ms)
    record = member.table.members.get(member.me)
    is_needed = is_unserved and record is not None and not record.router_only
    if misses_worker(member) or (is_needed and not member.router.worker_attached):
        has_gone = member.router.stats.workers_attached > 0
        why = "has gone and is not back" if has_gone else "has not attached since the start"
        yield ProblemKind.NO_WORKER, f"no worker: the application {why}"
    if is_needed and record is not None and record.intent is Intent.DRAIN:
        yield ProblemKind.DRAINED, "drained, so it takes no partitions: see `parti uncordon`"
    if is_unserved:
        yield ProblemKind.NO_OWNER, "no partition has an owner, so no message is served"


class OwnProblems:
    """Builds this member's `Health`. `failing_links` returns each link's failure by peer name."""

    def __init__(
        self,
        sidecar: RunningSidecar,
        entities: EntityMeter,
        failing_links: Callable[[], dict[str, str]],
        loop: LoopLagProbe,
        demand: Demand,
    ) -> None:
        self._demand = demand
        self._sidecar = sidecar
        self._loop = loop
        self._entities = entities
        self._failing_links = failing_links
        self._stalled: list[str] = []
        self._stalled_until_ms = 0

    def health(self) -> admin_pb2.Health | None:
        """Return the problems, gravest first; None before this member is in a cluster."""
        member = self._sidecar.member
        if member is None:
            return None
        found = islice(self._problems(member), PROBLEMS_MAX)
        _, *errors = member.router.recent_calls.in_last(PERIODS_KEPT, self._sidecar.now_ms())
        return admin_pb2.Health(
            problems=[_problem(*each) for each in found],
            handler_errors_per_s=sum(errors) / PERIODS_KEPT,
        )

    def _problems(self, member: Member) -> Iterator[_Found]:
        if member.disk.is_stalled:
            yield ProblemKind.DISK, "disk stalled: a write to the data directory does not finish"
        if self._loop.lacks_cpu:
            yield ProblemKind.CPU, CPU_SHORTAGE
        if member.replica.leader == NO_MEMBER:
            text = "no leader: a quorum of the voters is down or cannot be reached"
            yield ProblemKind.NO_LEADER, text
        if not member.lease_remaining_ms(self._sidecar.now_ms()):
            yield ProblemKind.NO_LEASE, "no lease: no leader has confirmed it lately"
        yield from problems_of_worker(member, self._demand, self._sidecar.now_ms())
        yield from self._problems_of_work(member)

    def _problems_of_work(self, member: Member) -> Iterator[_Found]:
        if (health := worker_health(member, self._sidecar.now_ms())) and health.unhealthy:
            yield ProblemKind.UNHEALTHY, f"it {unhealthy_text(health)}"
        elif health and member.router.health.fails_since_start:
            reason = f"{health.check}: {health.problem}"
            text = f"it is unhealthy since its start, and takes no partitions ({reason})"
            yield ProblemKind.UNHEALTHY, text
        if problem := self._entities.database_problem:
            yield ProblemKind.DATABASE, f"the database of entities fails: {problem}"
        if text := failing_calls(member.router.recent_calls, self._sidecar.now_ms()):
            yield ProblemKind.CALLS, f"{text}: see the application's log"
        for peer, failure in sorted(self._failing_links().items()):
            yield ProblemKind.LINK, link_text(peer, failure), peer
        for feed in self._stalled_feeds(member):
            yield ProblemKind.FEED, f"feed {feed} is stalled: see `parti feeds list {feed}`"
        for kind, count in sorted(self._entities.due_failing.items()):
            if count:
                text = f"reminders or tells of {kind} keep failing"
                command = f"parti entities reminders {kind} --failing"
                yield ProblemKind.REMINDERS, f"{text}: see `{command}`"
        if overdue := member.router.overdue():
            text = f"a handler of partition {overdue[0].partition} runs long after its deadline"
            yield ProblemKind.STUCK, f"{text}: see `parti top`"

    def _stalled_feeds(self, member: Member) -> list[str]:
        now_ms = self._sidecar.now_ms()
        if now_ms >= self._stalled_until_ms:
            feeds = feeds_of(member)
            self._stalled = [name for name in feeds if any(each.error for each in feeds[name])]
            self._stalled_until_ms = now_ms + FEEDS_FRESH_MS
        return self._stalled
