"""The Kubernetes client, against a small HTTP server on loopback.

`tests/kube/test_operator_api.py` tests the same requests against a real API server.
"""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import yaml
from aiohttp import web
from kubernetes.aio.client import Configuration

from parti_operator.kube import client as kube_module
from parti_operator.kube import slow_writes
from parti_operator.kube.api import CLAIM, CONFIG_MAP, LEASE, NODE, PARTI_CLUSTER, POD, KubeError
from parti_operator.kube.client import Kube, connect
from parti_operator.kube.credentials import KubeConfigError

Answer = Callable[[web.Request], Awaitable[web.StreamResponse]]


class _Server:
    """A fake API server that records requests and returns the test's queued responses."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, str, dict[str, str], Any]] = []
        self.types: list[str] = []
        self.answers: list[tuple[int, Any]] = []
        self.headers: dict[str, str] = {}
        self.delay_s = 0.0
        self.counted: Counter[tuple[str, str, int]] = Counter()

    async def handle(self, request: web.Request) -> web.StreamResponse:
        body = json.loads(await request.text() or "null")
        self.requests.append((request.method, request.path, dict(request.query), body))
        self.types.append(request.headers.get("Content-Type", ""))
        await asyncio.sleep(self.delay_s)
        status, answer = self.answers.pop(0) if self.answers else (200, {"metadata": {}})
        if isinstance(answer, str):
            return web.Response(status=status, text=answer, headers=self.headers)
        return web.json_response(answer, status=status, headers=self.headers)

    def count(self, verb: str, plural: str, status: int) -> None:
        self.counted[verb, plural, status] += 1


@asynccontextmanager
async def _connected(tmp_path: Path) -> AsyncIterator[tuple[_Server, Kube]]:
    server = _Server()
    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", server.handle)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    port = runner.addresses[0][1]
    kube = await connect(server.count, {"KUBECONFIG": _kubeconfig(tmp_path, port)})
    try:
        yield server, kube
    finally:
        await kube.close()
        await runner.cleanup()


def _kubeconfig(folder: Path, port: int) -> str:
    path = folder / "kubeconfig"
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{port}"}}],
        "users": [{"name": "test", "user": {"token": "secret"}}],
    }
    path.write_text(yaml.safe_dump(config))
    return str(path)


async def test_urls_of_core_custom_and_cluster_scoped_kinds(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        await kube.get(POD, "shop", "orders-0")
        await kube.get(PARTI_CLUSTER, "shop", "orders")
        await kube.get(NODE, "", "node-1")
        await kube.list(POD, None, "a=b")
        await kube.list(POD, "shop")
    assert [(method, path) for method, path, _, _ in server.requests] == [
        ("GET", "/api/v1/namespaces/shop/pods/orders-0"),
        ("GET", "/apis/parti.dev/v1alpha1/namespaces/shop/particlusters/orders"),
        ("GET", "/api/v1/nodes/node-1"),
        ("GET", "/api/v1/pods"),
        ("GET", "/api/v1/namespaces/shop/pods"),
    ]
    assert server.requests[3][2] == {"limit": "500", "labelSelector": "a=b"}
    assert server.counted["get", "pods", 200] == 1


async def test_a_list_is_read_page_by_page_and_its_items_get_their_type(tmp_path: Path) -> None:
    pages = [
        (200, {"metadata": {"continue": "next"}, "items": [{"metadata": {"name": "a"}}]}),
        (200, {"metadata": {}, "items": [{"metadata": {"name": "b"}}]}),
    ]
    async with _connected(tmp_path) as (server, kube):
        server.answers = list(pages)
        found = await kube.list(CLAIM, "shop")
    assert [item["metadata"]["name"] for item in found] == ["a", "b"]
    assert {(item["apiVersion"], item["kind"]) for item in found} == {
        ("v1", "PersistentVolumeClaim")
    }
    assert server.requests[1][2]["continue"] == "next"


@pytest.mark.slow
async def test_no_name_changes_the_path_of_a_request(tmp_path: Path) -> None:
    parts = ("", ".", "..", "/", "%2F", "%2e", "?a=", "#", "\\", " ", "\t", "é", "{a}", ";", "a")
    async with _connected(tmp_path) as (server, kube):
        for name in {*map("".join, product(parts, repeat=2)), "a" * 253, "a" * 100_000}:
            server.requests.clear()
            try:
                await kube.get(POD, "shop", name)
                await kube.evict(name, name, uid="u")
            except KubeError as error:
                outcome = error.is_missing, server.requests
                assert outcome == (True, []), name
                assert set(name) & set("/%") or name in ("", ".", "..") or len(name) > 253
                continue
            assert [(path.split("/")[4:], query) for _, path, query, _ in server.requests] == [
                (["shop", "pods", name], {}),
                ([name, "pods", name, "eviction"], {}),
            ]


async def test_a_large_page_is_requested_again_in_parts(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(kube_module, "PAGE_BYTES_MAX", 50_000)
    large = {"metadata": {"name": "a"}, "data": {"a": "x" * 70_000}}
    small = {"metadata": {"name": "b"}, "data": {"a": "x"}}
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(200, {"metadata": {"continue": "b"}, "items": [large]})] * 4
        server.answers.append((200, {"metadata": {}, "items": [small]}))
        found = await kube.list(CONFIG_MAP, "shop")
    asked = [(query["limit"], query.get("continue")) for _, _, query, _ in server.requests]
    assert asked == [("500", None), ("62", None), ("7", None), ("1", None), ("1", "b")]
    assert [each.get("data") for each in found] == [None, small["data"]]


@pytest.mark.slow
async def test_a_slow_page_of_particlusters_is_awaited(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(kube_module, "REQUEST_TIMEOUT_MS", 20)
    async with _connected(tmp_path) as (server, kube):
        server.delay_s = 0.2
        assert await kube.list(PARTI_CLUSTER, None) == []
        with pytest.raises(KubeError, match="20 ms"):
            await kube.list(POD, "shop")


async def test_a_long_refusal_is_shortened(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(422, {"reason": "Invalid", "message": "duplicate entry\n" * 50_000})]
        with pytest.raises(KubeError, match="duplicate entry") as refused:
            await kube.apply(_pod())
    assert len(str(refused.value)) < 10_000


def _pod(**metadata: Any) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "orders-0", "namespace": "shop", **metadata},
    }


@pytest.mark.slow
async def test_server_side_apply_by_name_with_or_without_force(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        await kube.apply(_pod())
        await kube.apply(_pod(), force=False)
    path = "/api/v1/namespaces/shop/pods/orders-0"
    manager = {"fieldManager": "parti-operator"}
    assert server.requests == [
        ("PATCH", path, {**manager, "force": "true"}, _pod()),
        ("PATCH", path, {**manager, "force": "false"}, _pod()),
    ]
    assert server.types == ["application/apply-patch+yaml"] * 2


async def test_merge_create_and_replace(tmp_path: Path) -> None:
    lease = {
        "apiVersion": LEASE.api_version,
        "kind": "Lease",
        "metadata": {"name": "l", "namespace": "shop"},
    }
    async with _connected(tmp_path) as (server, kube):
        await kube.merge(POD, "shop", "orders-0", {"metadata": {"annotations": {"a": None}}})
        await kube.merge(POD, "shop", "orders-0", {"status": {}}, subresource="status")
        await kube.create(lease)
        await kube.replace(lease)
    leases = "/apis/coordination.k8s.io/v1/namespaces/shop/leases"
    [merge, status, create, replace] = server.requests
    assert status[:2] == ("PATCH", "/api/v1/namespaces/shop/pods/orders-0/status")
    assert (merge[0], merge[3]) == ("PATCH", {"metadata": {"annotations": {"a": None}}})
    assert server.types[0] == "application/merge-patch+json"
    assert create[:2] == ("POST", leases)
    assert replace[:2] == ("PUT", f"{leases}/l")


async def test_deletes_and_evictions_have_a_uid_precondition(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        await kube.delete(POD, "shop", "orders-0", uid="u1", grace_seconds=0)
        await kube.delete(CLAIM, "shop", "c", uid="u2")
        await kube.evict("shop", "orders-0", uid="u1")
    [force, plain, evict] = server.requests
    assert force[3]["preconditions"] == {"uid": "u1"}
    assert force[3]["gracePeriodSeconds"] == 0
    assert "gracePeriodSeconds" not in plain[3]
    assert evict[:2] == ("POST", "/api/v1/namespaces/shop/pods/orders-0/eviction")
    assert evict[3]["deleteOptions"]["preconditions"] == {"uid": "u1"}


@pytest.mark.parametrize("status", [404, 409])
async def test_deleting_a_missing_or_replaced_object_succeeds(tmp_path: Path, status: int) -> None:
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(status, {"reason": "x", "details": {"name": "orders-0"}})] * 2
        await kube.delete(POD, "shop", "orders-0", uid="u1")
        await kube.evict("shop", "orders-0", uid="u1")
    assert server.counted["delete", "pods", status] == 1


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("status", "missing", "conflict", "brief"),
    [
        (403, False, False, False),
        (404, True, False, True),
        (409, False, True, True),
        (410, False, False, True),
        (422, False, False, False),
        (429, False, False, True),
        (500, False, False, True),
        (503, False, False, True),
    ],
)
async def test_api_errors_are_classified_by_status(
    tmp_path: Path, status: int, *, missing: bool, conflict: bool, brief: bool
) -> None:
    words = {"kind": "Status", "reason": "SomeReason", "message": "pods are out"}
    words["details"] = {"name": "orders-0"}
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(status, words)]
        server.headers = {"Retry-After": "3"}
        with pytest.raises(KubeError, match="pods are out") as failure:
            await kube.get(POD, "shop", "orders-0")
    error = failure.value
    assert (error.status, error.reason, error.retry_after_ms) == (status, "SomeReason", 3_000)
    assert (error.is_missing, error.is_conflict, not error.is_refusal) == (missing, conflict, brief)
    assert len(server.requests) == 1  # the work queue retries, not the library
    assert server.counted["get", "pods", status] == 1


async def test_a_uid_mismatch_reported_as_422_is_a_conflict(tmp_path: Path) -> None:
    message = 'ConfigMap "c" is invalid: metadata.uid: Invalid value: "x": field is immutable'
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(422, {"reason": "Invalid", "message": message})]
        with pytest.raises(KubeError) as failure:
            await kube.apply(_pod(uid="x"))
    assert failure.value.is_conflict


async def test_a_500_for_a_misspelt_field_is_permanent(
    tmp_path: Path,
) -> None:
    message = (
        "failed to create typed patch object (shop/orders; apps/v1, Kind=StatefulSet): "
        ".spec.template.spec.hostNetwrok: field not declared in schema"
    )
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(500, {"kind": "Status", "message": message, "code": 500})]
        with pytest.raises(KubeError, match="hostNetwrok") as failure:
            await kube.apply(_pod())
    assert (failure.value.status, failure.value.is_refusal) == (422, True)


async def test_a_500_for_a_pod_with_two_budgets_is_permanent(
    tmp_path: Path,
) -> None:
    message = (
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not"
        " support."
    )
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(500, {"kind": "Status", "message": message, "code": 500})]
        with pytest.raises(KubeError, match="more than one") as failure:
            await kube.evict("shop", "orders-0", uid="u")
    assert (failure.value.status, failure.value.is_refusal) == (422, True)


async def test_a_500_for_an_unparsable_quantity_is_permanent(
    tmp_path: Path,
) -> None:
    message = "failed to convert new object (shop/orders) to proper version: quantities must match"
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(500, {"kind": "Status", "message": message, "code": 500})]
        with pytest.raises(KubeError, match="quantities") as failure:
            await kube.apply(_pod())
    assert (failure.value.status, failure.value.is_refusal) == (422, True)


async def test_an_html_page_from_a_proxy_is_an_error(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        server.answers = [(502, "<html>bad gateway</html>" * 100), (200, "<html>")]
        with pytest.raises(KubeError, match="bad gateway") as failure:
            await kube.get(POD, "shop", "orders-0")
        assert len(failure.value.message) <= 200
        with pytest.raises(KubeError) as strange:
            await kube.get(POD, "shop", "orders-0")
    assert strange.value.is_no_answer


async def test_every_call_has_a_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kube_module, "REQUEST_TIMEOUT_MS", 50)
    monkeypatch.setattr(kube_module, "LIST_TIMEOUT_MS", 50)
    async with _connected(tmp_path) as (server, kube):
        server.delay_s = 1.0
        for call in (kube.get(POD, "shop", "orders-0"), kube.list(POD, "shop")):
            with pytest.raises(KubeError, match="no answer within") as failure:
                await call
            assert failure.value.status == 0
            assert not failure.value.is_refusal
    assert server.counted["get", "pods", 0] == 1


async def test_a_write_has_a_deadline_of_its_own_for_webhooks(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(kube_module, "REQUEST_TIMEOUT_MS", 1)
    monkeypatch.setattr(slow_writes, "WRITE_TIMEOUT_MS", 50)
    async with _connected(tmp_path) as (server, kube):
        server.delay_s = 1.0
        with pytest.raises(KubeError, match="within 50 ms"):
            await kube.evict("shop", "orders-0", uid="pod-0")
        with pytest.raises(KubeError, match="within 1 ms"):
            await kube.create({"kind": "Event", "metadata": {"namespace": "shop"}})
    assert server.counted == {("evict", "pods", 0): 1, ("create", "events", 0): 1}


async def test_an_answered_write_is_counted_once(tmp_path: Path) -> None:
    async with _connected(tmp_path) as (server, kube):
        await kube.evict("shop", "orders-0", uid="u")
    assert server.counted == {("evict", "pods", 200): 1}


async def test_late_writes_and_their_repeats_have_connections_of_their_own(tmp_path) -> None:
    async with _connected(tmp_path) as (_, kube):
        await kube.get(POD, "shop", "orders-0")
        limit = kube._client.rest_client.pool_manager.connector.limit
    assert limit - Configuration().connection_pool_maxsize >= 2 * slow_writes.SLOW_WRITES_MAX


async def test_a_refused_connection_has_status_zero(tmp_path: Path) -> None:
    kube = await connect(lambda *_: None, {"KUBECONFIG": _kubeconfig(tmp_path, 1)})
    try:
        with pytest.raises(KubeError) as failure:
            await kube.get(POD, "shop", "orders-0")
        assert failure.value.status == 0
    finally:
        await kube.close()


@pytest.mark.parametrize("environ", [{}, {"KUBECONFIG": "nowhere"}])
async def test_missing_credentials_are_reported(environ: dict[str, str]) -> None:
    with pytest.raises(KubeConfigError, match="cannot load Kubernetes credentials"):
        await connect(lambda *_: None, environ)
