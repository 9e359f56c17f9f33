"""The operator manages a cluster's whole lifecycle with only the chart's RBAC permissions.

The in-memory API refuses requests that no role of the chart allows. It also checks each status
against the CRD, because the API server silently drops unknown fields, and the operator keeps state
in the status.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import jsonschema
import pytest

from parti_operator.kube.api import (
    NETWORK_POLICY,
    NODE,
    PARTI_CLUSTER,
    POD,
    STATEFUL_SET,
    Kind,
    KubeError,
    Object,
)
from tests.charts import crd
from tests.charts.rights import Right, operator_rights
from tests.parti_operator.memory_kube import Call
from tests.parti_operator.rig import Rig
from tests.parti_operator.tls_harness import TlsRig

_VERBS = {"merge": "patch", "replace": "update"}
_WATCHED = {"get", "list", "watch"}  # the verbs that a cached watch needs
# Permissions that this scenario does not use, and their purpose.
_NOT_SHOWN: set[Right] = {
    ("parti.dev", "particlusters/finalizers", "update"),  # checked by some API servers
    ("", "pods", "delete"),  # of a member that was lost with its node
    ("", "services", "delete"),  # after a Service is renamed
    ("policy", "poddisruptionbudgets", "delete"),
    ("", "secrets", "patch"),  # to renew a certificate
    ("", "configmaps", "delete"),  # of a revision that no pod has any more
    ("parti.dev", "particlusters", "patch"),  # to remove the annotation of a completed request
}


class _Guard:
    """Refuses requests as RBAC does, and records the permissions that were used."""

    def __init__(self, rig: Rig, rights: set[Right]) -> None:
        self.used: set[Right] = set()
        self.statuses: list[Object] = []
        self._rig = rig
        self._rights = rights
        rig.kube.rules.append(self._check)
        rig.kube.on_write.append(self._look)

    def _check(self, call: Call) -> None:
        if call.moment == "before":
            for right in self._asked(call):
                self.used.add(right)
                if right not in self._rights:
                    raise KubeError(403, "Forbidden", str(right))

    def _asked(self, call: Call) -> list[Right]:
        group, resource = call.kind.group, call.kind.plural
        if call.verb == "evict":
            return [(group, f"{resource}/eviction", "create")]
        if call.verb != "apply":
            what = f"{resource}/{call.subresource}" if call.subresource else resource
            return [(group, what, _VERBS.get(call.verb, call.verb))]
        missing = self._rig.kube.find(call.kind, call.namespace, call.name) is None
        return [(group, resource, verb) for verb in ("patch", *(["create"] if missing else []))]

    def _look(self, kind: Kind, object_: Object, _: str) -> None:
        if kind is PARTI_CLUSTER and "status" in object_:
            self.statuses.append(object_["status"])


async def _life(rig: Rig) -> None:
    backup = {"schedule": "@daily", "claimName": "backups"}
    rig.create(networkPolicy={"enabled": True}, backup=backup)
    await rig.until(lambda: rig.is_settled(3), "ready")
    rig.change(replicas=5, networkPolicy={"enabled": False})
    await rig.until(lambda: rig.is_settled(5), "scaled up")
    rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"backup": None}})
    rig.change(replicas=2)
    await rig.until(lambda: rig.is_settled(2), "scaled down")
    rig.change(replicas=3)
    await rig.until(lambda: rig.is_settled(3), "scaled up again")
    before = {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}
    rig.change(template={"spec": {"containers": [{"name": "app", "image": "app:2"}]}})
    await rig.until(lambda: _all_new(rig, before) and rig.is_settled(3), "rolled")
    storage = rig.cluster()["spec"]["storage"]
    rig.change(storage={**storage, "size": "5Gi"})
    await rig.until(lambda: rig.is_settled(3), "grown")
    node = rig.kube.find(POD, "shop", "orders-2")
    assert node is not None
    rig.harness.kill_node(node["spec"]["nodeName"])
    await rig.until(lambda: "lostSince" in str(rig.status()), "found lost", within_s=900)
    rig.change(paused=True)
    await rig.until(lambda: rig.status()["phase"] == "Paused", "paused")


def _all_new(rig: Rig, before: set[str]) -> bool:
    return not before & {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}


def _played(script: Callable[[Rig], Awaitable[None]], rights: set[Right]) -> _Guard:
    """Run the script while an operator with these permissions is running."""
    rig = TlsRig()
    rig.kube.unknown_kinds.clear()
    guard = _Guard(rig, rights)

    async def main() -> None:
        run = await rig.operator()
        try:
            await script(rig)
        finally:
            await run.end()

    rig.play(main)
    return guard


@pytest.mark.slow
def test_the_operator_lives_within_its_rights_and_its_status_within_the_crd() -> None:
    rights = operator_rights({"watch": {"all": True}})
    guard = _played(_life, rights)
    assert guard.used - rights == set()
    _assert_statuses_are_known(guard.statuses)
    unused = {
        (group, resource, verb)
        for group, resource, verb in rights - guard.used
        if verb not in _WATCHED and resource not in {"leases", "podmonitors"}
    }
    assert unused == _NOT_SHOWN


def _assert_statuses_are_known(statuses: list[Object]) -> None:
    schema: Any = crd.schema()["properties"]["status"]
    checker = jsonschema.Draft202012Validator(schema)
    fields = {field for status in statuses for field in status}
    assert fields >= {"conditions", "members", "scaling", "roll", "intents", "bootstrap", "backup"}
    for status in statuses:
        assert crd.unknown_fields(status, schema, "status") == []
        assert [error.message for error in checker.iter_errors(status)] == []


@pytest.mark.slow
def test_a_missing_right_is_noticed() -> None:
    missing = ("apps", "statefulsets", "create")
    played: list[Rig] = []

    async def first_minute(rig: Rig) -> None:
        played.append(rig)
        rig.create()
        await asyncio.sleep(60)

    guard = _played(first_minute, operator_rights({"watch": {"all": True}}) - {missing})
    assert missing in guard.used
    assert played[0].kube.find(STATEFUL_SET, "shop", "orders") is None


def test_kinds_that_are_always_there_are_never_deleted() -> None:
    rights = operator_rights({"watch": {"all": True}})
    deleted = {resource for _, resource, verb in rights if verb == "delete"}
    assert deleted == {
        "configmaps",
        "cronjobs",
        "poddisruptionbudgets",
        "services",
        "networkpolicies",
        "persistentvolumeclaims",
        "podmonitors",
        "pods",
    }
    assert NETWORK_POLICY.plural in deleted
    assert NODE.plural not in deleted
