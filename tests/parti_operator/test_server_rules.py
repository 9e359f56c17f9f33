"""A spec must not give a server a fault, and a cluster that already has one keeps running."""

import asyncio
from contextlib import nullcontext

import pytest

from parti_operator.children import pod_spec_hash, pod_template, stateful_set
from parti_operator.kube.api import POD, STATEFUL_SET
from parti_operator.kube.cache import ClusterKey
from parti_operator.plan import planner
from parti_operator.spec import InvalidSpecError
from parti_operator.spec.server_rules import check_server, routes_of, server_warnings
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.injection.reviews import answer, pod, running
from tests.parti_operator.rig import Rig

API, MOVED = {"path": "/api", "header": "X-Tenant"}, {"path": "/api", "cookie": "tenant"}
DOCS = {"path": "/docs/{key}"}
PAGES = {"path": "/", "local": True}
WAITS = 'curl -s "$PARTI_URL/wait-for-drain?begin=true"; nginx -s quit'


def gateway(*routes, **fields):
    return {"gateway": {"port": 8080, "routes": [*routes] or [API], **fields}}


def hooked(hook, **spec):
    server = {"name": "app", "image": "shop:1", "lifecycle": {"preStop": hook}}
    return {"template": {"spec": {"containers": [server]}}, **spec}


def command(*words):
    return {"exec": {"command": list(words)}}


SILENT, STATED, HTTP = gateway(), gateway(noStaleState=True), {"http": {"port": 8080}}
EVICTS, QUITS = gateway(evictPath="/cache/{key}"), command("nginx", "-s", "quit")


@pytest.mark.parametrize(
    ("before", "after", "refusal", "warning"),
    [
        (None, SILENT, "noStaleState", ""),
        (None, gateway(noStaleState=False), "noStaleState", ""),
        (None, STATED, "", ""),
        (None, EVICTS, "", ""),
        (None, gateway(partitionsPath="/partitions"), "", ""),
        ({}, SILENT, "noStaleState", ""),
        (EVICTS, SILENT, "noStaleState", ""),
        (SILENT, gateway(API, {"path": "/docs/{key}"}), "", "noStaleState"),
        (SILENT, STATED, "", ""),
        (STATED, gateway(MOVED, noStaleState=True), "allowKeyChange", ""),
        (STATED, gateway(MOVED, noStaleState=True, allowKeyChange=True), "", "remove it"),
        (None, hooked(QUITS, **HTTP), "wait-for-drain", ""),
        (None, hooked(QUITS, **STATED), "wait-for-drain", ""),
        (None, hooked(command("sh", "-c", "sleep 5; flush"), **HTTP), "wait-for-drain", ""),
        (None, hooked(command("sh", "-c", WAITS), **HTTP), "", ""),
        (None, hooked(QUITS), "", ""),
        (HTTP, hooked(QUITS, **HTTP), "wait-for-drain", ""),
        (hooked(QUITS), hooked(QUITS, **HTTP), "wait-for-drain", ""),
        (hooked(QUITS, **HTTP), hooked(QUITS, **HTTP), "", "wait-for-drain"),
    ],
)
def test_a_new_fault_is_refused_and_a_running_one_is_named(before, after, refusal, warning):
    live = None if before is None else stateful_set(cluster_spec(**before), 3)
    cluster = cluster_spec(**after)
    if refusal:
        with pytest.raises(InvalidSpecError, match=refusal):
            check_server(cluster, live)
    else:
        check_server(cluster, live)
        assert [warning in each for each in server_warnings(cluster)] == [True] * bool(warning)


@pytest.mark.parametrize(
    ("in_pod", "live", "wanted", "is_refused"),
    [
        ([API, DOCS], [DOCS], [MOVED, DOCS], True),
        ([API, DOCS], [DOCS], [API, DOCS], False),
        ([DOCS], [DOCS], [MOVED, DOCS], False),
        ([PAGES], [PAGES], [API, PAGES], False),
        ([API, PAGES], [API, PAGES], [PAGES], False),
        ([API, PAGES], [PAGES], [MOVED, PAGES], True),
        ([API], [MOVED], [MOVED, DOCS], False),  # a change that was allowed, or that 0.14 began
    ],
)
def test_the_routes_of_an_old_pod_count_too(in_pod, live, wanted, is_refused):
    old, now, new = (cluster_spec(**gateway(*x, noStaleState=True)) for x in (in_pod, live, wanted))
    with pytest.raises(InvalidSpecError, match="allowKeyChange") if is_refused else nullcontext():
        check_server(new, stateful_set(now, 3), [routes_of(pod_template(old)["spec"])])


@pytest.mark.parametrize(
    "hook",
    [
        {},
        {"sleep": {"seconds": 5}},
        command("sleep", "5"),
        command("/bin/sleep", "0.5s"),
        command("/bin/bash", "-c", " sleep 15\n"),
    ],
)
@pytest.mark.parametrize("spec", [HTTP, STATED, {}])
def test_only_a_servers_sleep_is_replaced(hook, spec):
    cluster = cluster_spec(**hooked(hook, **spec))
    check_server(cluster, None)
    made = pod_template(cluster)["spec"]["containers"][0]["lifecycle"]["preStop"]
    if spec:
        assert list(made) == ["httpGet"]
        assert made["httpGet"]["path"].startswith("/wait-for-drain?pause=true&begin=")
    else:
        assert made == hook


def test_the_statement_and_the_override_replace_no_pod():
    old, new = (
        cluster_spec(**x) for x in (SILENT, gateway(noStaleState=True, allowKeyChange=True))
    )
    assert (pod_spec_hash(old), pod_template(old)) == (pod_spec_hash(new), pod_template(new))


def test_a_sender_gets_no_routes_that_the_members_are_refused():
    cache = running(**gateway(noStaleState=True))
    cache.cluster(ClusterKey("shop", "orders"))["spec"]["gateway"]["routes"] = [MOVED]
    assert "allowKeyChange" in answer(cache, pod())["status"]["message"]


def uids(rig):
    return {each["metadata"]["uid"] for each in rig.kube.all(POD)}


@pytest.mark.slow
def test_a_refused_key_change_keeps_the_pods_until_it_is_allowed():
    rig = Rig()

    async def main():
        await rig.operator()
        rig.create(**SILENT)
        await rig.until(lambda: "noStaleState" in str(rig.status().get("conditions")), "refused")
        assert not uids(rig)
        rig.change(**STATED)
        await rig.until(lambda: rig.is_settled(3), "ready")
        before = uids(rig)
        rig.change(**gateway(MOVED, noStaleState=True))
        await asyncio.sleep(60)
        assert (uids(rig), "allowKeyChange" in str(rig.status()["conditions"])) == (before, True)
        rig.change(**gateway(MOVED, noStaleState=True, allowKeyChange=True))
        await rig.until(lambda: rig.is_settled(3) and not before & uids(rig), "rolled")

    rig.play(main)


@pytest.mark.slow
def test_a_removed_route_gets_no_other_key_while_a_pod_has_it():
    rig = Rig()

    def live_routes():
        return routes_of(next(iter(rig.kube.all(STATEFUL_SET)))["spec"]["template"]["spec"])

    async def main():
        await rig.operator()
        rig.create(**gateway(API, DOCS, noStaleState=True))
        await rig.until(lambda: rig.is_settled(3), "ready")
        rig.change(**gateway(DOCS, noStaleState=True))
        await rig.until(lambda: "/api" not in live_routes(), "rolling")
        rig.change(**gateway(MOVED, DOCS, noStaleState=True))
        await asyncio.sleep(60)
        assert "allowKeyChange" in str(rig.status()["conditions"])
        assert "/api" not in live_routes()

    rig.play(main)


@pytest.mark.slow
def test_a_cluster_from_before_the_rules_keeps_its_pods_and_scales(monkeypatch):
    rig = Rig()

    async def main():
        await rig.operator()
        with monkeypatch.context() as without_rules:
            without_rules.setattr(planner, "check_server", lambda *_: None)
            rig.create(**hooked(QUITS, **SILENT))
            await rig.until(lambda: rig.is_settled(3), "ready")
        before = uids(rig)
        rig.change(replicas=4)
        await rig.until(lambda: rig.is_settled(4), "scaled")
        assert before < uids(rig)
        assert all(x in str(rig.status()["warnings"]) for x in ("noStaleState", "wait-for-drain"))

    rig.play(main)
