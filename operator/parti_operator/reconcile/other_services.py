"""Read the users' own Services, which may bypass a cluster's gateway.

The watches cover only objects with the cluster's label. So the namespace of a cluster with a
gateway is listed, at most every `ASK_AGAIN_S`.
"""

from __future__ import annotations

import asyncio

from parti_operator.children import spec_hash
from parti_operator.kube.api import SERVICE, KubeApi, KubeError
from parti_operator.kube.parsing import service_seen
from parti_operator.observed import ServiceSeen
from parti_operator.spec import ClusterSpec

ASK_AGAIN_S = 55.0  # just below the interval of every second pass over an idle cluster


class OtherServices:
    """Reads and caches, for each namespace, the Services that the operator has not created."""

    def __init__(self, kube: KubeApi) -> None:
        self._kube = kube
        self._known: dict[str, tuple[float, tuple[ServiceSeen, ...], str]] = {}

    async def observe(self, cluster: ClusterSpec) -> tuple[tuple[ServiceSeen, ...], str]:
        """Return the last known Services beside a cluster with a gateway, and any read error."""
        if cluster.gateway is None:
            return (), ""
        namespace, now_s = cluster.ref.namespace, asyncio.get_running_loop().time()
        due_s, services, failure = self._known.get(namespace, (now_s, (), ""))
        if now_s < due_s:
            return services, failure
        try:
            listed = await self._kube.list(SERVICE, namespace)
        except KubeError as error:
            failure = f"cannot check whether a Service bypasses the gateway: {error}"
        else:
            failure = ""
            services = tuple(service_seen(each) for each in listed if not spec_hash(each))
        self._known[namespace] = (now_s + ASK_AGAIN_S, services, failure)
        return services, failure

    def forget(self, namespace: str) -> None:
        """Drop what is known about the namespace of a deleted PartiCluster."""
        self._known.pop(namespace, None)
