"""An API server on loopback with many nodes and no PartiCluster, for the operator's process."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from aiohttp import web

from parti_operator.kube.api import KINDS, Kind

_KINDS = (
    *KINDS.values(),
    Kind("v1", "Namespace", "namespaces", namespaced=False),
    Kind(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "customresourcedefinitions",
        namespaced=False,
    ),
)


def _cloud_node() -> str:
    """Return a node of 14 KB as JSON, in which NAME stands for its name."""
    labels = {f"node.example.com/instance-fact-{n}": f"value-{n}" for n in range(25)}
    owned = {"fieldsV1": {"f:metadata": {"f:labels": {f"f:{key}": {} for key in labels}}}}
    metadata = {"name": "NAME", "uid": "NAME", "resourceVersion": "1", "labels": labels}
    metadata |= {"annotations": labels, "managedFields": [owned] * 3}
    images = [{"names": [f"{n:0100}", f"{n:040}"], "sizeBytes": 1 << 27} for n in range(45)]
    status = {"conditions": [{"type": "Ready", "status": "True"}], "images": images}
    return json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})


class HttpKube:
    """Serves discovery, listings in pages, watches without events, and the operator's Lease."""

    def __init__(self, nodes: int) -> None:
        self.writes = 0
        self.watched: set[str] = set()
        self.node_listings = 0  # those that reached their last page
        self.token_revoked = asyncio.Event()  # ends the watches; every request then gets a 401
        self._nodes = nodes
        self._stored: dict[str, object] = {}

    @asynccontextmanager
    async def serving(self, kubeconfig: Path) -> AsyncIterator[None]:
        """Listen on a free port, and write a kubeconfig for it."""
        runner = web.ServerRunner(web.Server(self._answer), shutdown_timeout=0.1)
        await runner.setup()
        listener = socket.create_server(("127.0.0.1", 0))
        await web.SockSite(runner, listener).start()
        _write_kubeconfig(kubeconfig, listener.getsockname()[1])
        try:
            yield
        finally:
            await runner.cleanup()

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        path = request.path.rstrip("/")
        name = path.rpartition("/")[2]
        if self.token_revoked.is_set():
            return web.json_response({"kind": "Status", "code": 401}, status=401)
        if request.method != "GET":
            body = await request.json()
            body["metadata"] |= {"resourceVersion": "1", "uid": "u"}
            name = body["metadata"]["name"]
            self._stored[name] = body
            self.writes += 1
        if found := self._stored.get(name) or _discovery(path):
            return web.json_response(found)
        if name not in {kind.plural for kind in _KINDS}:
            return web.json_response({"kind": "Status", "details": {"name": name}}, status=404)
        if "watch" not in request.query:
            return self._page(request, self._nodes if name == "nodes" else 0)
        await (stream := web.StreamResponse()).prepare(request)
        self.watched.add(name)
        await self.token_revoked.wait()
        return stream

    def _page(self, request: web.BaseRequest, count: int) -> web.Response:
        start = int(request.query.get("continue", 0))
        end = min(count, start + int(request.query.get("limit", count)))
        self.node_listings += 0 < end == count
        metadata = json.dumps({"resourceVersion": "1", "continue": str(end) if end < count else ""})
        node = _cloud_node()
        items = ",".join(node.replace("NAME", f"node-{n}") for n in range(start, end))
        return web.json_response(text=f'{{"metadata":{metadata},"items":[{items}]}}')


def _discovery(path: str) -> object:
    if path in ("/version", "/api", "/apis"):
        versions = {kind.group: {"version": kind.version} for kind in _KINDS if kind.group}
        groups = [{"name": k, "versions": [v], "preferredVersion": v} for k, v in versions.items()]
        return {"major": "1", "minor": "34", "versions": ["v1"], "groups": groups}
    resources = [
        {
            "name": kind.plural,
            "singularName": kind.name.lower(),
            "kind": kind.name,
            "namespaced": kind.namespaced,
            "verbs": ["get", "list", "watch", "patch"],
        }
        for kind in _KINDS
        if path.split("/", 2)[2] == kind.api_version
    ]
    return {"resources": resources} if resources else None


def _write_kubeconfig(path: Path, port: int) -> None:
    config = {
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{port}"}}],
        "users": [{"name": "test", "user": {"token": "test"}}],
    }
    path.write_text(json.dumps(config))
