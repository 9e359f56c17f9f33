"""Implements `KubeApi` with `kubernetes.aio`, which only this module and `credentials` import.

Only the dynamic client's request method is used. The kinds are a fixed table in `api`, which avoids
discovery with its extra requests and cache file. Every call is counted in a metric and has one
deadline that includes connecting.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import aiohttp
from kubernetes.aio.client import ApiClient, ApiException, Configuration
from kubernetes.aio.dynamic import DynamicClient

from parti_operator.kube.api import (
    EVENT,
    KINDS,
    NODE,
    POD,
    Kind,
    KubeError,
    MayRepeat,
    Object,
    timed_out,
)
from parti_operator.kube.credentials import load_access
from parti_operator.kube.nodes import part_of_node
from parti_operator.kube.slow_writes import SLOW_WRITES_MAX, SlowWrites
from parti_operator.names import FIELD_MANAGER

REQUEST_TIMEOUT_MS = 5_000
LIST_TIMEOUT_MS = 30_000
LIST_PAGE = 500

_APPLY = "application/apply-patch+yaml"
_MERGE = "application/merge-patch+json"
_NOT_FOUND: Final = 404
_CONFLICT: Final = 409
_INVALID: Final = 422
_ANOTHER_UID: Final = "metadata.uid: Invalid value"
_OF_WEBHOOK: Final = "admission webhook "  # begins the message of every denial by a webhook
# Messages of refusals that the API server reports with status 500. One that is not listed here is
# only reported later: see `reconcile.failures`.
_PERMANENT_500S: Final = (
    # A misspelt field or a duplicate key in a list: see kubernetes/kubernetes#122480.
    "failed to create typed patch object",
    # A second budget selects the cluster's pods, which makes every eviction fail.
    "This pod has more than one PodDisruptionBudget",
    # A value that cannot be parsed, such as the quantity 1GB.
    "failed to convert new object",
)

# Counts a request, given its verb, plural and HTTP status (0: no response).
RequestMeter = Callable[[str, str, int], None]


class Kube:
    """The `KubeApi` client for a real API server. Use it from one event loop."""

    def __init__(self, configuration: Configuration, meter: RequestMeter) -> None:
        self._client = ApiClient(configuration)
        self._dynamic = DynamicClient(self._client)
        self._meter = meter
        self.slow_writes = SlowWrites()

    async def close(self) -> None:
        await self._client.close()

    async def get(self, kind: Kind, namespace: str, name: str) -> Object:
        return await self._request("get", kind, _path(kind, namespace, name))

    async def list(
        self, kind: Kind, namespace: str | None, labels: str = "", fields: str = ""
    ) -> list[Object]:
        """List all pages. If the continue token expires (410), the caller must start over."""
        items: list[Object] = []
        query: dict[str, Any] = {"limit": LIST_PAGE}
        if labels:
            query["label_selector"] = labels
        if fields:
            query["field_selector"] = fields
        async with _deadline(LIST_TIMEOUT_MS):
            while True:
                page = await self._request("list", kind, _path(kind, namespace), **query)
                # Remove the items from the page, so that they are freed before the next arrives.
                items += [_listed(kind, item) for item in page.pop("items", None) or ()]
                following = page["metadata"].get("continue")
                if not following:
                    return items
                query["_continue"] = following

    async def apply(self, object_: Object, *, force: bool = True) -> Object:
        kind, path = _address(object_)
        return await self._request(
            "apply",
            kind,
            path,
            body=object_,
            content_type=_APPLY,
            field_manager=FIELD_MANAGER,
            force_conflicts=force,
        )

    async def merge(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        patch: Mapping[str, Any],
        *,
        subresource: str = "",
    ) -> Object:
        path = _path(kind, namespace, name) + (f"/{subresource}" if subresource else "")
        return await self._request(
            "merge", kind, path, body=patch, content_type=_MERGE, field_manager=FIELD_MANAGER
        )

    async def create(self, object_: Object) -> Object:
        kind = KINDS[object_["kind"]]
        path = _path(kind, object_["metadata"]["namespace"])
        return await self._request("create", kind, path, body=object_, field_manager=FIELD_MANAGER)

    async def replace(self, object_: Object) -> Object:
        kind, path = _address(object_)
        return await self._request("replace", kind, path, body=object_)

    async def delete(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        *,
        uid: str,
        grace_seconds: int | None = None,
        may_repeat: MayRepeat | None = None,
    ) -> None:
        options = _delete_options(uid)
        if grace_seconds is not None:
            options["gracePeriodSeconds"] = grace_seconds
        try:
            await self._request(
                "delete", kind, _path(kind, namespace, name), may_repeat, body=options
            )
        except KubeError as error:
            if not (error.is_missing or error.is_conflict):
                raise

    async def evict(
        self, namespace: str, pod: str, *, uid: str, may_repeat: MayRepeat | None = None
    ) -> None:
        body = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": namespace},
            "deleteOptions": _delete_options(uid),
        }
        path = _path(POD, namespace, pod) + "/eviction"
        try:
            await self._request("evict", POD, path, may_repeat, body=body)
        except KubeError as error:
            if not (error.is_missing or error.is_conflict):
                raise

    async def _request(
        self, verb: str, kind: Kind, path: str, may_repeat: MayRepeat | None = None, **params: Any
    ) -> Object:
        # An Event is not worth delaying a cluster's next pass for.
        is_brief = _METHODS[verb] == "get" or kind == EVENT
        send = partial(self._send, _METHODS[verb], path, params)
        meter = partial(self._meter, verb, kind.plural)
        try:
            if not is_brief:
                return await self.slow_writes.write(send, path, meter, may_repeat)
            answer = await send(REQUEST_TIMEOUT_MS)
        except KubeError as error:
            if is_brief:
                meter(error.status)
            error.request = f"{verb} {kind.plural}"
            raise
        meter(200)
        return answer

    async def _send(
        self, method: str, path: str, params: dict[str, Any], timeout_ms: int
    ) -> Object:
        try:
            async with _deadline(timeout_ms):
                response = await self._dynamic.request(
                    method, path, serialize=False, _request_timeout=_NO_OTHER_TIMEOUT, **params
                )
                answer: Object = await response.json()
        except ApiException as error:
            raise _refusal(error) from error
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise KubeError(0, type(error).__name__, str(error) or "no answer") from error
        return answer


_METHODS: Final = {
    "get": "get",
    "list": "get",
    "apply": "patch",
    "merge": "patch",
    "create": "post",
    "evict": "post",
    "replace": "put",
    "delete": "delete",
}
# Disable aiohttp's timeout; `_deadline` bounds each call.
_NO_OTHER_TIMEOUT: Final = aiohttp.ClientTimeout(total=None)


async def connect(meter: RequestMeter, environ: Mapping[str, str] = os.environ) -> Kube:
    """Create a client with the credentials that `load_access` finds."""
    configuration = await load_access(environ)
    # Late writes and their repeats must not take the connections of reads and of the Lease.
    configuration.connection_pool_maxsize += 2 * SLOW_WRITES_MAX
    return Kube(configuration, meter)


@asynccontextmanager
async def _deadline(timeout_ms: int) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            yield
    except TimeoutError as error:
        raise timed_out(timeout_ms) from error


def _address(object_: Object) -> tuple[Kind, str]:
    kind = KINDS[object_["kind"]]
    metadata = object_["metadata"]
    return kind, _path(kind, metadata.get("namespace"), metadata["name"])


def _path(kind: Kind, namespace: str | None, name: str = "") -> str:
    parts = ["apis" if kind.group else "api", kind.api_version]
    if kind.namespaced and namespace is not None:
        parts += ["namespaces", namespace]
    parts.append(kind.plural)
    if name:
        parts.append(name)
    return "/" + "/".join(parts)


def _listed(kind: Kind, item: Object) -> Object:
    """Trim a node, and add `apiVersion` and `kind`, which the items of a list lack."""
    kept = part_of_node(item) if kind == NODE else item
    return {"apiVersion": kind.api_version, "kind": kind.name, **kept}


def _delete_options(uid: str) -> Object:
    return {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}}


def _refusal(error: ApiException) -> KubeError:
    reason, message = str(error.reason or ""), str(error.body or "")
    named = ""
    try:
        body = json.loads(message)
        reason = body.get("reason") or reason
        message = body.get("message") or message
        named = (body.get("details") or {}).get("name") or ""
    except (ValueError, AttributeError):
        # The response is not a Kubernetes Status object, so it came from a proxy: truncate it.
        message = message[:200]
    status = int(error.status or 0)
    if status == _INVALID and _ANOTHER_UID in message:
        # Report the error as a conflict, like a write that names the UID of a deleted object.
        status, reason = _CONFLICT, "Conflict"
    elif message.startswith(_PERMANENT_500S):
        status, reason = _INVALID, "Invalid"
    wait_s = str((error.headers or {}).get("Retry-After", ""))
    wait_ms = int(wait_s) * 1000 if wait_s.isdigit() else 0
    about_object = not message.startswith(_OF_WEBHOOK) and (status != _NOT_FOUND or bool(named))
    return KubeError(status, reason, message, wait_ms, about_object=about_object)
