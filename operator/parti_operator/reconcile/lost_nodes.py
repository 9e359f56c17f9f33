"""Confirm with live reads that nodes and their disks are gone, before acting on it.

The cache may not yet contain a node that already runs pods. A claim's annotation names the node
that it was provisioned for forever, but a network disk outlives that node. A statically provisioned
local volume is tied to its node only by its own affinity.

The volumes of a node from which a voter may be evicted are read too, because a local one would
bring the pod back.
"""

import logging
from dataclasses import replace

from parti_common.logs import event
from parti_operator.kube import parsing as facts
from parti_operator.kube.api import NODE, VOLUME, Kind, KubeApi, KubeError, Object
from parti_operator.observed import ClaimSeen, NodeState, Observed
from parti_operator.plan.model.spread_record import read_spread

_FORBIDDEN = 403

_log = logging.getLogger(__name__)


class NodeVerifier:
    """Checks apparently lost nodes, and the volumes on them, against the API server."""

    def __init__(self, kube: KubeApi) -> None:
        self._kube = kube
        self._has_warned = False

    async def observe(self, observed: Observed) -> Observed:
        """Return `observed` with lost nodes and claim locations verified. Raises KubeError."""
        if observed.nodes is None:
            return observed
        nodes = dict(observed.nodes)
        named = {pod.node for pod in observed.pods} | {claim.node for claim in observed.claims}
        for name in filter(observed.node_is_gone, sorted(named)):
            node = await self._find(NODE, name)
            if node is not None:
                nodes[name] = facts.node_seen(node)
        known = replace(observed, nodes=nodes)
        waiting = {pod.ordinal for pod in observed.pods if not pod.node}
        claims = [
            await self._where(claim)
            if known.node_is_gone(claim.node) or (not claim.node and claim.ordinal in waiting)
            else claim
            for claim in known.claims
        ]
        spread = read_spread(observed.status)
        node_name = spread.majority_on if spread.calm_since else None
        crowded = {pod.ordinal: pod.node for pod in observed.pods if pod.node == node_name}
        claims = [await self._with_locality(each, crowded.get(each.ordinal)) for each in claims]
        return replace(known, claims=tuple(claims))

    async def _with_locality(self, claim: ClaimSeen, node: str | None) -> ClaimSeen:
        """Return the claim with `is_local` filled in, if its pod's `node` is given."""
        if node is None or (volume := await self._volume(claim)) is None:
            return claim
        is_local = facts.is_local_to(volume, node) or bool(facts.only_host(volume))
        return replace(claim, is_local=is_local)

    async def _where(self, claim: ClaimSeen) -> ClaimSeen:
        """Return the claim with `node` set only if its volume is provably tied to a lost node."""
        volume = await self._volume(claim)
        if volume is None:
            return replace(claim, node="")
        if claim.node and facts.is_local_to(volume, claim.node):
            return claim
        host = facts.only_host(volume)
        is_lost = host and not await self._is_there(host)
        return replace(claim, node=(claim.node or host) if is_lost else "")

    async def _volume(self, claim: ClaimSeen) -> Object | None:
        try:
            return await self._find(VOLUME, claim.volume) if claim.volume else None
        except KubeError as error:
            if error.status != _FORBIDDEN:  # a custom Role may not allow reading volumes
                raise
            if not self._has_warned:
                text = "volumes cannot be read, so none counts as local: allow get on them"
                event(_log, text, level=logging.WARNING, reason=str(error))
            self._has_warned = True
            return None

    async def _is_there(self, host: str) -> bool:
        nodes = await self._kube.list(NODE, None, f"{facts.HOSTNAME_LABEL}={host}")
        return any(facts.node_seen(node).state is not NodeState.OUT_OF_SERVICE for node in nodes)

    async def _find(self, kind: Kind, name: str) -> Object | None:
        try:
            return await self._kube.get(kind, "", name)
        except KubeError as error:
            if error.is_missing:
                return None
            raise
