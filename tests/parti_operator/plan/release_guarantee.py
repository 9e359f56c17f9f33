"""What must hold over the ticks and passes of random releases, judged by the model's pods."""

from collections import Counter

from parti_operator import names
from parti_operator.observed import Intent
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan import release_checks
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import Pod

SERVED = "app:served"
RECOVERY_MS = 30_000  # as the manual promises
PASSES_TO_LIFT = 3  # to record a stop, and to lift its drains and cordons
UNEVEN_TICKS_MAX = 2  # the time in which the model moves most of its partitions
DRAIN_MS_MAX, DRAIN_PASSES_MAX = 40_000, 12


def is_bad(pod: Pod) -> bool:
    return pod.broken or pod.mute or pod.fragile


class Guarantee:
    """Checks what must hold once a pass could see a pod of the newest revision fail."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.served = harness.revision  # the last revision with which all pods were ready
        self.revision = ""  # the failing revision
        self.pods_max = 0
        self.failed_ms = 0  # when a pass last saw one of its pods fail
        self.stopped_passes = 0
        self.drained: dict[int, tuple[int, int]] = {}  # by member: since when, and overdue passes
        self.seen: Counter[str] = Counter()
        self.accounts = {SERVED.replace(":", "-")}  # of the releases that have reached all pods
        self.short_passes = 0  # in a row, with fewer replicas than requested
        self.lacked_room = False
        self.uneven = Counter()  # the ticks in a row with too much load, by the members that serve
        self.held = ""  # the revision whose errors a pass could see
        self.held_uids: set[str] = set()  # of its pods; empty while one may get it again

    def _updated(self) -> list[Pod]:
        return [pod for pod in self.harness.pods.values() if pod.revision == self.harness.revision]

    def _has_fallback(self) -> bool:
        harness = self.harness
        is_kept = any(pod.revision == self.served for pod in harness.pods.values())
        return is_kept and self.served != harness.revision

    def _healthy_members(self):
        harness = self.harness
        for pod in harness.pods.values():
            stays = pod.ordinal < harness.spec.replicas and pod.ending is None
            member = harness.cluster.members.get(pod.disk.member_id)
            if stays and harness.is_ready(pod) and not is_bad(pod) and not member.fresh_ticks:
                yield member

    def after_tick(self) -> None:
        harness, updated = self.harness, self._updated()
        if sum(map(harness.is_ready, updated)) == len(harness.pods) == harness.replicas:
            self.served = harness.revision
        placed = sum(bool(pod.node) for pod in harness.pods.values())
        self.lacked_room |= placed < harness.replicas
        self._check_shares()
        self._check_held()
        is_recovered = not any(pod.broken or pod.mute for pod in updated) and (
            harness.now_ms - self.failed_ms >= RECOVERY_MS
        )
        # Without a quorum no pod is ready, so a revision that has not been judged may be the cure.
        is_unjudged = not harness.cluster.leader and "stopped" not in harness.status.get("roll", {})
        is_everywhere = len(updated) == harness.replicas <= self.pods_max
        if (
            self.revision != harness.revision
            or is_recovered
            or is_unjudged
            or is_everywhere
            or not updated
        ):
            self.revision = ""
        else:
            # A pod that was scaled away on a dead node stays listed, but is none of the cluster's.
            wanted = min(harness.replicas, harness.spec.replicas)
            count = sum(p.ordinal < wanted or harness.is_running(p) for p in updated)
            assert count <= self.pods_max, f"{count} pods have the failing revision"
            self.seen["ticks with a failing revision"] += 1

    def after_pass(self, *, is_whole: bool) -> None:
        """Check a pass. One that `is_whole` knew the leader and the revision, and did not crash."""
        harness = self.harness
        recorded = {int(row["memberID"], 16) for row in harness.status.get("intents", ())}
        for member in harness.cluster.members.values():
            is_set = member.intent in (Intent.CORDON, Intent.DRAIN)
            assert member.member_id in recorded or not is_set, f"{member.name} is not recorded"
        if len(revisions := {p.revision for p in harness.pods.values()}) == 1:
            self.accounts.add(harness.templates[revisions.pop()]["spec"]["serviceAccountName"])
        release_checks.check_clients(harness, self.served)
        release_checks.check_backups(harness, self.accounts)
        self.seen[release_checks.check_conditions(harness)] += 1
        if is_whole:
            self._check_scaling()
            self._note_failure()
            self._check_stop()
            self._check_drains()
            self._note_held()

    def _held_pods(self) -> list[Pod]:
        """Return the pods of the held revision; [] if none of them stays, or the hold is over."""
        harness, updated = self.harness, self._updated()
        if self.held != harness.revision or len(updated) == len(harness.pods) == harness.replicas:
            self.held = ""
        wanted = min(harness.replicas, harness.spec.replicas)
        return updated if self.held and any(pod.ordinal < wanted for pod in updated) else []

    def _note_held(self) -> None:
        is_protected = self._has_fallback() and self.harness.current_revision == self.served
        self.held_uids = {pod.uid for pod in self._held_pods() if is_protected}

    def _check_held(self) -> None:
        """Check that no further pod gets a held revision, by whichever way."""
        if not (pods := self._held_pods()):
            self.held_uids = set()
        further = [pod.name for pod in pods if self.held_uids and pod.uid not in self.held_uids]
        assert not further, f"{further} got the held revision"
        self.seen["held ticks in an outage"] += bool(self.held_uids) and self.harness.has_outage

    def _check_shares(self) -> None:
        """Check that no pod stays above 110 % of an even share, plus one partition."""
        cluster = self.harness.cluster
        able = release_checks.able_to_serve(self.harness)
        owned = [cluster.owned(member_id) for member_id in able]
        is_uneven = able and max(owned) > 1.1 * len(cluster.owners) / len(able) + 1
        self.uneven = Counter({able: self.uneven[able] + 1} if is_uneven else {})
        assert self.uneven[able] <= UNEVEN_TICKS_MAX, f"the pods that can serve own {owned}"

    def _check_scaling(self) -> None:
        """Check that a scale-up waits only for a roll that lacks room, or for leaving members."""
        harness, roll = self.harness, self.harness.status.get("roll")
        is_postponed = self.lacked_room and roll and "stopped" not in roll
        highest = max(names.ordinal(each.name) for each in harness.cluster.members.values())
        is_due = not is_postponed and highest < harness.spec.replicas
        is_short = is_due and harness.replicas < harness.spec.replicas
        self.short_passes = self.short_passes + 1 if is_short else 0
        assert self.short_passes <= 2, f"{harness.replicas} of {harness.spec.replicas} replicas"

    def _note_failure(self) -> None:
        harness, updated = self.harness, self._updated()
        staying = [p for p in updated if p.ending is None and p.ordinal < harness.spec.replicas]
        staying = [pod for pod in staying if pod.node]
        roll = harness.status.get("roll", {})
        starting = roll.get("pods") or [roll.get("pod")]
        crashed = [pod for pod in staying if pod.crashed and pod.name not in starting]
        if (crashed or any(pod.broken or pod.mute for pod in staying)) and self._has_fallback():
            self.failed_ms = harness.now_ms
            if not self.revision:
                self.revision, self.pods_max = harness.revision, len(updated)
            assert not crashed or "stopped" in roll, "a crash stops no roll"

    def _check_stop(self) -> None:
        roll = self.harness.status.get("roll", {})
        self.stopped_passes = self.stopped_passes + 1 if "stopped" in roll else 0
        if self.stopped_passes < PASSES_TO_LIFT:
            return
        self.seen["passes of a stopped roll"] += 1
        held = [each.name for each in self._healthy_members() if each.intent is not Intent.NONE]
        assert not held or self.harness.status.get("scaling"), f"{held} cannot carry their share"
        [degraded] = (row for row in self.harness.status["conditions"] if row["type"] == "Degraded")
        assert verdict(self.harness.resource) == "Failed"
        for named in (self.harness.revision, *map(roll["stopped"].get, ("pod", "cause"))):
            assert named in degraded["message"]

    def _check_drains(self) -> None:
        now_ms, before, self.drained = self.harness.now_ms, self.drained, {}
        for member in self._healthy_members():
            if member.intent is Intent.DRAIN:
                since_ms, passes = before.get(member.member_id, (now_ms, 0))
                passes += now_ms - since_ms > DRAIN_MS_MAX
                assert passes <= DRAIN_PASSES_MAX, f"the healthy {member.name} stays drained"
                self.drained[member.member_id] = (since_ms, passes)
