"""What must hold after each pass of a release, judged by the model's pods and objects."""

from parti_operator import names
from parti_operator.actions import DeleteClaim, DeletePod, EvictPod
from parti_operator.observed import ChildKey, Intent
from parti_operator.plan.rollout.waits import Pods, Wait
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.network_policies import admits

KEYS_LIMIT = 5  # of a hold, if an old pod has a poison key
# A row that the product lacks. It shows whether every way to a pod asks the table of waits.
FREEZE = "example.com/freeze"
FROZEN = Wait(
    "Frozen",
    lambda state, _: "releases are frozen" if state.is_annotated(FREEZE) else "",
    Pods.ALL,
    applies_to_revert=False,
    can_stall=False,
)


def check_clients(harness, served):
    """Check that clients reach the pods of the revision `served` through the Service."""
    if not any(pod.revision == served for pod in harness.pods.values()):
        return
    pod = harness.templates[served]["spec"]
    [port] = harness.application(served)["ports"]
    number = server = port["containerPort"]
    policy = harness.children[ChildKey("NetworkPolicy", "orders")]
    service = harness.children[ChildKey("Service", "orders")]["spec"]["ports"]
    targets = [each["targetPort"] for each in service]
    if any(p["containerPort"] == names.GATEWAY_PORT for p in pod["initContainers"][0]["ports"]):
        number = names.GATEWAY_PORT
        assert server in targets or not admits(policy, server), "the old servers are exposed"
        assert admits(policy, names.GATEWAY_LINK_PORT, names.selector_labels("orders"))
    assert number in targets, f"the Service has lost the old pods' port {number}"
    assert admits(policy, number), f"the NetworkPolicy closes the old pods' port {number}"
    assert len({each["name"] for each in service}) == len(service)
    assert len({each["port"] for each in service}) == len(service)


def check_backups(harness, accounts):
    """Check that the backup job has the service account of a release that reached all pods."""
    job = harness.children[ChildKey("CronJob", names.backup_job("orders"))]
    account = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["serviceAccountName"]
    assert account in accounts, f"backups run as {account}"


def check_conditions(harness):
    """Check that a pipeline sees success only for a finished release, and failure for a stop."""
    image = harness.spec.template["spec"]["containers"][0]["image"]
    is_written = harness.application(harness.revision)["image"] == image
    roll, said = harness.status.get("roll", {}), verdict(harness.resource)
    if said == "Current":
        pods = (p for p in harness.pods.values() if p.ordinal < harness.replicas or not p.ending)
        images = [harness.application(pod.revision)["image"] for pod in pods]
        assert images == [image] * harness.spec.replicas, f"{image} counts as deployed: {images}"
    if roll.get("revision", harness.revision) != harness.revision and is_written:
        assert said != "Failed", f"{image} is blamed for an earlier release"
    return said


def check_events(harness, events):
    revisions = {p.name: p.revision for p in harness.pods.values() if p.ordinal < harness.replicas}
    for event in events:
        if event.reason == "RollCompleted":
            named = event.message.split()[1]  # "all pods ..." or "the 3 pods with room ..."
            count = int(named) if named.isdigit() else harness.spec.replicas
            meant = (n for n in revisions if names.ordinal(n) < count and n not in event.message)
            staying = {revisions[name] for name in meant}
            assert staying <= {event.message.split()[-1]}, f"untrue: {event.message}"
        if event.reason == "PodReplaced":
            replaced = event.message.partition(" ha")[0].split(", ")  # "a has" or "a, b have"
            assert {revisions[name] for name in replaced} == {harness.revision}
        if event.reason == "Scaled":
            assert str(len({m.name for m in harness.cluster.members.values()})) in event.message
        assert event.reason != "ChildRepaired", f"nothing was edited: {event.message}"


def able_to_serve(harness):
    """Return the IDs of the members that could own partitions, even if a roll has cordoned them."""
    cluster = harness.cluster
    allowed = {Intent.NONE} if "scaling" in harness.status else {Intent.NONE, Intent.CORDON}
    members = cluster.members.values() if cluster.leader else ()
    working = (each for each in members if each.session and each.worker and not each.draining)
    return frozenset(each.member_id for each in working if each.intent in allowed)


def check_freeze(harness, seen, made):
    """Check that the row `FROZEN` keeps the revision from all pods; return whether it had to."""
    newest, served = seen.stateful_set.update_revision, seen.stateful_set.current_revision
    has_served = any(pod.revision == served and pod.ending is None for pod in harness.pods.values())
    if FREEZE not in seen.annotations or newest in ("", served) or not has_served:
        return False
    ended = [each.pod for each in made.actions if isinstance(each, DeletePod | EvictPod)]
    is_repair = any(isinstance(each, DeleteClaim) for each in made.actions)
    assert is_repair or not ended, f"{ended} is replaced despite the freeze"
    strategy = harness.children[ChildKey("StatefulSet", "orders")]["spec"]["updateStrategy"]
    assert strategy["type"] != "OnDelete", "created pods get the frozen revision"
    return True


def check_hold(harness, seen, made):
    """Check that no pod is replaced while only new pods raise errors; return whether that is so."""
    newest = seen.stateful_set.update_revision
    if not seen.view or newest in ("", harness.current_revision):
        return False
    pods = [pod for pod in harness.pods.values() if pod.name in seen.sidecars]
    staying = [pod for pod in pods if pod.ordinal < min(harness.spec.replicas, harness.replicas)]
    serving = [pod for pod in staying if harness.is_ready(pod) and pod.ending is None]
    old = (pod for pod in pods if pod.revision != newest)
    if any(pod.raising or pod.failing_keys > 1 for pod in old):
        return False
    if all(pod.raising for pod in serving) or not any(
        p.raising and p.failing_keys >= KEYS_LIMIT for p in serving
    ):
        return False
    ended = [each.pod for each in made.actions if isinstance(each, DeletePod | EvictPod)]
    assert made.status.get("roll", {}).get("pod") not in ended, (
        f"{ended} is replaced despite errors"
    )
    return True
