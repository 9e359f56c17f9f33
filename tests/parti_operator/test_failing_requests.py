"""Every kind of request gets each answer of an API server or a webhook, briefly or for good.

A lasting failure is in the status within a minute, and work continues within the backoff after any.
By default each kind of request gets a brief and a lasting answer, chosen by a seed. With
`PARTI_ALL_ANSWERS=1` it gets all of them, which takes minutes. A test's id names its case.
"""

import asyncio
import json
import os
import random
from itertools import product

import pytest
from kubernetes.aio.client import ApiException

from parti_operator import names
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    CRON_JOB,
    EVENT,
    NETWORK_POLICY,
    NODE,
    PARTI_CLUSTER,
    POD,
    SECRET,
)
from parti_operator.kube.client import _refusal
from parti_operator.reconcile.queue import QueueLimits
from tests.parti_operator.failing_kube import TIMEOUT, Answer, FailingKube
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.rig import Rig
from tests.parti_operator.tls_harness import TlsRig
from tests.parti_operator.virtual_time import now_ms
from tests.support.seeds import chosen_seeds

REFUSALS = (400, 403, 422)
OF_SERVER = [Answer(status) for status in (*REFUSALS, 404, 429, 500, 503, TIMEOUT)]
OF_WRITES = [Answer(409), *(Answer(s, of_webhook=True) for s in (*REFUSALS, 404, 409, 429, 500))]
BRIEF_MS, LASTING_MS = 9_000, 100_000
WORK_S = 20  # the longest that a story takes from its failing request on
EXTRAS = {"networkPolicy": {"enabled": True}, "backup": {"schedule": "@daily", "claimName": "b"}}
GATEWAY = {"port": 8080, "noStaleState": True, "routes": [{"path": "/{key}"}]}


def uids(rig, kind):
    return {each["metadata"]["uid"] for each in rig.kube.all(kind)}


async def serving(rig, **spec):
    rig.create(**spec)
    await rig.until(lambda: rig.is_settled(3), "settled")


# A story prepares a cluster, calls `fail`, makes a change, and returns a check for its completion.


async def creation(rig, fail):
    fail()
    rig.create(gateway=GATEWAY, **EXTRAS)
    return lambda: uids(rig, CRON_JOB) and not rig.status().get("warnings")


async def update(rig, fail):
    await serving(rig)
    pods = uids(rig, POD)
    fail()
    rig.change(timeouts={"drain": "25s"})
    return lambda: not pods & uids(rig, POD)


async def second_update(rig, fail):
    await rig.until(await update(rig, lambda: None), "updated")
    before = uids(rig, CONFIG_MAP)
    fail()
    rig.change(timeouts={"drain": "26s"})
    return lambda: before - uids(rig, CONFIG_MAP)


async def cleanup(rig, fail):
    await serving(rig, **EXTRAS)
    fail()
    rig.change(networkPolicy={"enabled": False}, names={"service": "a", "disruptionBudget": "a"})
    rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"backup": None}})
    return lambda: not uids(rig, NETWORK_POLICY) and not uids(rig, CRON_JOB)


async def storage(rig, fail):
    await serving(rig)
    fail()
    rig.change(storage={"size": "2Gi", "labels": {"team": "cashiers"}})
    return lambda: all("2Gi" in str(c) and "cashiers" in str(c) for c in rig.kube.all(CLAIM))


async def renewal(rig, fail):
    await serving(rig)
    before = [each["data"] for each in rig.kube.all(SECRET, "shop")]
    fail()
    rig.days = 61
    rig.change(minReadySeconds=1)
    return lambda: all(each["data"] not in before for each in rig.kube.all(SECRET, "shop"))


async def needless_request(rig, fail):
    await serving(rig)
    fail()
    request = {"annotations": {names.FORCE_NEW_QUORUM_ANNOTATION: rig.status()["clusterID"]}}
    rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"metadata": request})
    return lambda: not rig.cluster()["metadata"]["annotations"]


async def lost_node(rig, fail):
    """The node of orders-2 is deleted with its local volume, which the pod then waits for."""
    await serving(rig, timeouts={"failure": "10s"})
    term = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-3"]}
    spec = {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}}}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "local"}}
    rig.kube.put({**volume, "spec": spec})
    claim = rig.kube.edit(CLAIM, "shop", "parti-data-orders-2", {"spec": {"volumeName": "local"}})
    start = rig.harness._start

    def is_replaced():
        return claim["metadata"]["uid"] not in uids(rig, CLAIM)

    rig.harness._start = lambda pod: is_replaced() and start(pod)
    rig.harness.kill_node("node-3")
    rig.kube.remove(NODE, "", "node-3")
    fail()
    return is_replaced


async def missing_pod(rig, fail):
    await serving(rig)
    ensure = rig.harness._ensure_pod
    rig.harness._ensure_pod = lambda *_: None
    fail()
    rig.kube.remove(POD, "shop", "orders-2")

    def is_over():
        if now_ms() > (rig.kube.first_failure_ms or 0) + rig.kube._for_ms:
            rig.harness._ensure_pod = ensure
        return len(rig.pods()) == 3 and not rig.status().get("warnings")

    return is_over


CHILDREN = [
    "statefulsets",
    "services",
    "configmaps",
    "poddisruptionbudgets",
    "networkpolicies",
    "cronjobs",
]
STORIES = {
    **{f"{verb} {plural}": creation for verb in ("get", "apply") for plural in CHILDREN},
    **{f"list {plural}": creation for plural in ("pods", CLAIM.plural, "configmaps", "services")},
    **{f"delete {plural}": cleanup for plural in CHILDREN[1:]},
    "list networkpolicies": creation,
    "get particlusters": creation,
    "merge particlusters/status": creation,
    "get secrets": creation,
    "create secrets": creation,
    "create events": creation,
    "merge secrets": renewal,
    "merge statefulsets": update,
    "evict pods": update,
    "delete configmaps": second_update,
    "merge persistentvolumeclaims": storage,
    "apply persistentvolumeclaims": storage,
    "merge particlusters": needless_request,
    "get nodes": lost_node,
    "list nodes": lost_node,
    "get persistentvolumes": lost_node,
    "delete pods": lost_node,
    "delete persistentvolumeclaims": lost_node,
    "list events": missing_pod,
}


def cases():
    chance = random.Random(chosen_seeds(1, new=1, first=1).start)
    for request, for_ms in product(STORIES, (BRIEF_MS, LASTING_MS)):
        answers = OF_SERVER if request.startswith(("get", "list")) else OF_SERVER + OF_WRITES
        if request.startswith(("delete", "evict")):
            answers.remove(Answer(409))  # the API server says so only if the object is gone
        for answer in answers if os.environ.get("PARTI_ALL_ANSWERS") else [chance.choice(answers)]:
            name = f"{request} {answer.status or 'timeout'}{' of a webhook' * answer.of_webhook}"
            length = "briefly" if for_ms == BRIEF_MS else "for good"
            yield pytest.param(request, answer, for_ms, id=f"{name} {length}".replace(" ", "-"))


def told(rig, request, answer):
    """Return whether the user has been told of the failure."""
    if request == "create events":
        return True  # the status has all that they say
    if (request, answer.status) == ("get cronjobs", 404):
        return True  # an optional kind may really be unknown
    if (request, answer) == ("create secrets", Answer(409)):
        return "parti-operator-ca" in str(rig.status())  # it is said to exist, and is not found
    if request == "merge particlusters/status":
        return answer.words in str(list(rig.kube.all(EVENT)))
    # A role may lack these rights on purpose. The status then says what that costs.
    missing_rights = {"get secrets": "NoRights", "create secrets": "NoRights"}
    missing_rights["get persistentvolumes"] = "MemberLost"
    expected = [answer.words, *([missing_rights.get(request)] * (answer.status == 403))]
    return any(words and words in str(rig.status()) for words in expected)


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize(("request_", "answer", "for_ms"), list(cases()))
def test_a_failure_is_reported_if_it_lasts_and_then_work_continues(request_, answer, for_ms):
    rig = TlsRig() if "secrets" in request_ else Rig()
    kube = rig.kube = FailingKube()
    rig.harness = rig.new_harness(kube, rig.sidecars)
    verdicts = set()
    kube.on_write.append(lambda kind, new, _: kind == PARTI_CLUSTER and verdicts.add(verdict(new)))

    async def script():
        run = await rig.operator()
        kube.seen.clear()  # the listings at the start precede all work
        is_done = await STORIES[request_](rig, lambda: kube.begin_failing(request_, answer, for_ms))
        await rig.until(lambda: kube.first_failure_ms, "requested", within_s=90)
        if for_ms == LASTING_MS:
            await asyncio.sleep(59)
            while now_ms() < kube.first_failure_ms + for_ms - 1_000:
                assert told(rig, request_, answer), rig.status()
                await asyncio.sleep(1)
        await asyncio.sleep((kube.first_failure_ms + for_ms - now_ms()) / 1000)
        within_s = QueueLimits().backoff_max_ms / 1000 + WORK_S
        await rig.until(lambda: is_done() and rig.is_settled(3), "done", within_s)
        await rig.until(lambda: verdict(rig.cluster()) == "Current", "deployed", WORK_S)
        await run.end()

    rig.play(script)
    assert kube.seen <= STORIES.keys(), "a kind of request has no story"
    # These two fail by rules of their own: for a lost member, and for a drain without progress.
    own_limit = {lost_node, update} if for_ms == LASTING_MS else {lost_node}
    if answer.status not in REFUSALS and STORIES[request_] not in own_limit:
        assert "Failed" not in verdicts, "a pipeline would have rolled the change back"


@pytest.mark.parametrize("words", ["", "failed to convert new object: "])
def test_a_template_that_gets_status_500_fails_the_release_but_not_the_scaling(words):
    rig = Rig()
    apply = rig.kube.apply

    async def converting(object_, **how):
        if "1GB" in str(object_):
            raise client_error(500, f"{words}quantities must match")
        return await apply(object_, **how)

    async def script():
        await rig.operator()
        await serving(rig, timeouts={"failure": "90s"})
        rig.kube.apply = converting
        app = {"name": "app", "image": "app:2", "resources": {"limits": {"memory": "1GB"}}}
        rig.change(template={"spec": {"containers": [app]}}, replicas=4)
        took_s = await rig.until(lambda: verdict(rig.cluster()) == "Failed", "failed")
        assert took_s == pytest.approx(0 if words else 30 + 90, abs=6)
        await rig.until(lambda: len(rig.pods()) == 4, "scaled", within_s=5)
        assert "quantities must match" in str(rig.status()["conditions"])
        named = "containers[0].resources.limits.memory must be a quantity such as 1Gi, not '1GB'"
        assert any(named in row["message"] for row in rig.status()["conditions"])

    rig.play(script)


def client_error(status, message):
    return _refusal(ApiException(status, "Error", body=json.dumps({"message": message})))
