"""Observe a cluster: first from the cache, then with live reads before any action.

Both produce an `Observed`, distinguished by `live`. The sidecars are queried in the first
observation, and the second reuses their replies while they are fresh.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from parti_common.logs import event
from parti_operator import names
from parti_operator.admin_client import Sidecars, SidecarsSeen
from parti_operator.children import tls_secret_of_pod
from parti_operator.kube import parsing as facts
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    NETWORK_POLICY,
    OPTIONAL_KINDS,
    PARTI_CLUSTER,
    POD,
    SERVICE,
    STATEFUL_SET,
    Kind,
    KubeApi,
    KubeError,
    Object,
)
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.observed import ChildKey, NodeSeen, Observed, TlsSeen
from parti_operator.pki.cluster_secrets import CertificateSecrets
from parti_operator.pki.identities import Identities
from parti_operator.reconcile.cluster_ownership import unsigned
from parti_operator.reconcile.fleet import Fleet
from parti_operator.reconcile.lost_nodes import NodeVerifier
from parti_operator.reconcile.other_objects import OtherObjects
from parti_operator.reconcile.pod_failures import RefusedPods
from parti_operator.spec import ClusterSpec, InvalidSpecError, parse, read_names, read_ref
from parti_operator.spec.placeholder import placeholder
from parti_operator.spec.problems import Problem

# Sidecar status replies older than this are not reused: a voter may have died since, which would
# make a disruption unsafe.
ANSWERS_AGE_MS_MAX = 2_000

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Observation:
    """The planner's input, plus the resource and pod addresses needed to act on the plan."""

    resource: Object  # the PartiCluster
    observed: Observed
    addresses: Mapping[str, str]  # admin API addresses, by pod name


class Encryption(NamedTuple):
    """The Secrets and client identities needed to call members over TLS."""

    secrets: CertificateSecrets
    identities: Identities


@dataclass(frozen=True, slots=True)
class _Objects:
    """The raw Kubernetes objects of one cluster."""

    resource: Object
    stateful_set: Object | None
    pods: list[Object]
    claims: list[Object]
    children: list[tuple[Kind, Object]]
    live: bool

    def __post_init__(self) -> None:
        """Raise InvalidSpecError if an object lacks a field, so that no plan takes a default."""
        listed = [*((POD, pod) for pod in self.pods), *((CLAIM, each) for each in self.claims)]
        problems = [
            Problem(f"{kind.name} {object_['metadata']['name']}: {path}", reason)
            for kind, object_ in (*self.children, *listed)
            for path, reason in object_["metadata"].get(names.UNREAD, {}).items()
        ]
        if problems:
            raise InvalidSpecError(problems)


class Observer:
    """Builds observations from the cache, the API server and the sidecars, on one event loop."""

    def __init__(
        self,
        kube: KubeApi,
        cache: Cache,
        sidecars: Sidecars,
        fleet: Fleet,
        *,
        sidecar_image: str,
        pod_monitor_labels: Mapping[str, str] | None = None,
        reads_nodes: bool,
        optional_kinds: Callable[[], frozenset[str]],
    ) -> None:
        self.fleet = fleet  # the rollout state of all clusters
        self._kube = kube
        self._cache = cache
        self._sidecars = sidecars
        self._sidecar_image = sidecar_image
        self._pod_monitor_labels = pod_monitor_labels or {}
        self._reads_nodes = reads_nodes
        self._node_verifier = NodeVerifier(kube)
        self._refused_pods = RefusedPods(kube)
        self._logged_errors: dict[ClusterKey, Mapping[str, str]] = {}
        self._other_services = OtherObjects(
            kube, SERVICE, facts.service_seen, "a Service bypasses the gateway"
        )
        self._other_policies = OtherObjects(
            kube, NETWORK_POLICY, facts.policy_seen, "another NetworkPolicy selects the pods"
        )
        self._optional_kinds = optional_kinds
        self.encryption: Encryption | None = None  # None: no TLS
        self.nodes_refusal: Callable[[], str] = str  # a warning while nodes are forbidden, or ""

    def cached(self, key: ClusterKey) -> Object | None:
        """Return the cached PartiCluster, or None if there is none."""
        return self._cache.cluster(key)

    async def observe(self, key: ClusterKey, *, valid: bool = True) -> Observation | None:
        """Observe a cluster from the cache; None if it does not exist. Raises InvalidSpecError.

        With `valid=False`, a placeholder replaces the spec, which is known to be invalid.
        """
        resource = self._cache.cluster(key)
        if resource is None:
            return None
        objects = self._cached(key, resource)
        pods = _own_pods(objects)
        addresses = _addresses(pods)
        tls = await self._observe_tls(key, objects)
        observation = self._observation(objects, await self._ask(key, addresses), tls, valid=valid)
        refused, no_events = await self._refused_pods.observe(observation.observed)
        cluster = observation.observed.cluster
        services, no_services = await self._other_services.observe(
            key.namespace, needed=cluster.gateway is not None
        )
        policies, no_policies = await self._other_policies.observe(
            key.namespace, needed=cluster.network_policy and cluster.application_peers is None
        )
        failures = (no_events, no_services, no_policies, self.nodes_refusal())
        observed = replace(
            observation.observed,
            refused_pods=refused,
            other_services=services or (),
            other_policies=policies,
            failed_reads=tuple(filter(None, failures)),
        )
        return replace(observation, observed=observed)

    async def observe_live(
        self, key: ClusterKey, seen: Observation, *, valid: bool = True
    ) -> Observation | None:
        """Observe a cluster with live reads. Raises KubeError, InvalidSpecError.

        The sidecars' replies in `seen` are reused, unless the reads took too long.
        """
        began_s = asyncio.get_running_loop().time()
        objects = await self._read(key)
        if objects is None:
            return None
        before = seen.observed
        tls = await self._observe_tls(key, objects)
        observation = self._observation(
            objects,
            SidecarsSeen(before.sidecars, before.view, before.sidecar_errors),
            tls,
            valid=valid,
        )
        observed = replace(
            observation.observed,
            refused_pods=before.refused_pods,
            other_services=before.other_services,
            other_policies=before.other_policies,
            failed_reads=before.failed_reads,
        )
        observation = replace(observation, observed=await self._node_verifier.observe(observed))
        if asyncio.get_running_loop().time() - began_s > ANSWERS_AGE_MS_MAX / 1000:
            reply = await self._ask(key, observation.addresses)
            fresh = replace(
                observation.observed,
                sidecars=reply.sidecars,
                view=reply.view,
                sidecar_errors=reply.errors,
            )
            return replace(observation, observed=fresh)
        # Drop the replies of pods that were replaced since the first observation.
        asked = {(pod.name, pod.uid) for pod in before.pods}
        same = {pod.name for pod in observation.observed.pods if (pod.name, pod.uid) in asked}
        answers = {pod: reply for pod, reply in before.sidecars.items() if pod in same}
        return replace(observation, observed=replace(observation.observed, sidecars=answers))

    async def _ask(self, key: ClusterKey, addresses: Mapping[str, str]) -> SidecarsSeen:
        """Query the sidecars, and log each error that the previous query did not have."""
        reply = await self._sidecars.observe(addresses)
        logged, self._logged_errors[key] = self._logged_errors.get(key, {}), reply.errors
        for pod, error in sorted(reply.errors.items() - logged.items()):
            event(_log, "sidecar does not answer", namespace=key.namespace, pod=pod, reason=error)
        return reply

    async def read_resource(self, key: ClusterKey) -> Object | None:
        """Read only the PartiCluster from the API server; None if it does not exist."""
        return await self._get(PARTI_CLUSTER, key, key.name)

    def forget(self, key: ClusterKey) -> None:
        """Drop the state of a deleted PartiCluster."""
        self._refused_pods.forget(key)
        self._logged_errors.pop(key, None)
        self._other_services.forget(key.namespace)
        self._other_policies.forget(key.namespace)
        if self.encryption is not None:
            self.encryption.secrets.forget(key)
            self.encryption.identities.update(key, (), None)

    def learn(self, resource: Object) -> None:
        """Put a PartiCluster that was just written into the cache, ahead of its watch event."""
        self._cache.learn(PARTI_CLUSTER, resource)

    def _cached(self, key: ClusterKey, resource: Object) -> _Objects:
        targets = facts.possible_children(key.name, read_names(resource))
        wanted = set(targets)
        children = [
            (kind, object_)
            for kind in dict.fromkeys(kind for kind, _ in targets)
            for object_ in self._cache.of_cluster(key, kind)
            if (kind, object_["metadata"]["name"]) in wanted
            or _is_later_config(key, kind, object_)
            or facts.is_controlled_by(object_, resource["metadata"]["uid"])
        ]
        return _Objects(
            resource=resource,
            stateful_set=_only(children, STATEFUL_SET),
            pods=self._cache.of_cluster(key, POD),
            claims=self._cache.of_cluster(key, CLAIM),
            children=children,
            live=False,
        )

    async def _read(self, key: ClusterKey) -> _Objects | None:
        selector = names.selector(key.name)
        resource = await self._get(PARTI_CLUSTER, key, key.name)
        if resource is None:
            return None
        pods, claims, children = await asyncio.gather(
            self._kube.list(POD, key.namespace, selector),
            self._kube.list(CLAIM, key.namespace, selector),
            self._read_children(key, resource),
        )
        return _Objects(
            resource=resource,
            stateful_set=_only(children, STATEFUL_SET),
            pods=pods,
            claims=claims,
            children=children,
            live=True,
        )

    async def _read_children(self, key: ClusterKey, resource: Object) -> list[tuple[Kind, Object]]:
        """Read the children from the API server, skipping kinds that are not installed.

        Each is fetched by name, which also finds conflicting objects of other owners. Hash-named
        ConfigMaps are listed by label. The cache supplies the previous names of renamed children.
        """
        known = [
            (kind, object_["metadata"]["name"])
            for kind, object_ in self._cached(key, resource).children
            if not _is_later_config(key, kind, object_)
        ]
        wanted = dict.fromkeys([*facts.possible_children(key.name, read_names(resource)), *known])
        targets = [
            (kind, name)
            for kind, name in wanted
            if kind not in OPTIONAL_KINDS or kind.name in self._optional_kinds()
        ]
        config_maps, found = await asyncio.gather(
            self._kube.list(CONFIG_MAP, key.namespace, names.selector(key.name)),
            asyncio.gather(*(self._get(kind, key, name) for kind, name in targets)),
        )
        named = [
            (kind, object_)
            for (kind, _), object_ in zip(targets, found, strict=True)
            if object_ is not None
        ]
        later = [each for each in config_maps if _is_later_config(key, CONFIG_MAP, each)]
        return [*named, *((CONFIG_MAP, each) for each in later)]

    async def _get(self, kind: Kind, key: ClusterKey, name: str) -> Object | None:
        try:
            return await self._kube.get(kind, key.namespace, name)
        except KubeError as error:
            if error.is_missing or (kind in OPTIONAL_KINDS and error.is_unknown_kind):
                return None
            raise

    async def _observe_tls(self, key: ClusterKey, objects: _Objects) -> TlsSeen | None:
        """Observe the cluster's Secrets, and update the identity used to dial its sidecars."""
        if self.encryption is None:
            return None
        secrets, identities = self.encryption
        # A pending pod may be waiting for its Secret, so bypass the Secret cache.
        starting = any(facts.is_pending(pod) for pod in objects.pods)
        own, orphans = _own_pods(objects), _orphans(key, objects)
        in_use = facts.accepts_tls(key.name, objects.children)
        mounted = facts.mounted_secret(objects.stateful_set, [*own, *orphans], in_use=in_use)
        of_pods = frozenset(map(tls_secret_of_pod, (*own, *orphans)))
        live = objects.live or starting
        seen = await secrets.observe(objects.resource, mounted or "", live=live, others=of_pods)
        if seen.displaced:
            mounted = seen.member.name
        identity = secrets.identity(objects.resource, mounted) if mounted and in_use else None
        identities.update(key, _addresses(own).values(), identity)
        return replace(seen, mounted=mounted, has_orphans=bool(orphans), of_pods=of_pods)

    def _spec(self, resource: Object) -> ClusterSpec:
        cluster = parse(resource, self._sidecar_image)
        labels = {**self._pod_monitor_labels, **cluster.pod_monitor_labels}
        return replace(cluster, pod_monitor_labels=labels)

    def _observation(
        self, objects: _Objects, reply: SidecarsSeen, tls: TlsSeen | None, *, valid: bool
    ) -> Observation:
        resource = objects.resource
        cluster = self._spec(resource) if valid else placeholder(read_ref(resource))
        pods = _own_pods(objects)
        own, foreign = facts.sort_children(cluster.ref.uid, objects.children, cluster.ref.name)
        stateful_set = own.get(_stateful_set_key(cluster.ref.name))
        set_uid = "" if stateful_set is None else stateful_set["metadata"]["uid"]
        claims = (facts.claim_seen(cluster.ref.name, claim, set_uid) for claim in objects.claims)
        observed = Observed(
            cluster=cluster,
            status=unsigned(resource.get("status") or {}),
            annotations=resource["metadata"].get("annotations") or {},
            deleting="deletionTimestamp" in resource["metadata"],
            live=objects.live,
            stateful_set=None if stateful_set is None else facts.stateful_set_seen(stateful_set),
            pods=tuple(facts.pod_seen(pod) for pod in pods),
            claims=tuple(claim for claim in claims if claim is not None),
            children=own,
            foreign=foreign,
            optional_kinds=self._optional_kinds(),
            nodes=self._nodes(),
            sidecars=reply.sidecars,
            view=reply.view,
            sidecar_errors=reply.errors,
            labels=resource["metadata"].get("labels") or {},
            tls=tls,
        )
        return Observation(resource, observed, _addresses(pods))

    def _nodes(self) -> dict[str, NodeSeen] | None:
        if not self._reads_nodes or self.nodes_refusal():
            return None
        nodes = map(facts.node_seen, self._cache.nodes())
        return {node.name: node for node in nodes}


def _is_later_config(key: ClusterKey, kind: Kind, object_: Object) -> bool:
    return kind == CONFIG_MAP and facts.is_config_map(key.name, object_["metadata"]["name"])


def _own_pods(objects: _Objects) -> list[Object]:
    """Return the pods that the cluster's own StatefulSet controls."""
    stateful_set = objects.stateful_set
    if stateful_set is None:
        return []
    owner, uid = objects.resource["metadata"], stateful_set["metadata"]["uid"]
    if not facts.is_child_of(stateful_set, owner["name"], owner["uid"]):
        return []
    return [pod for pod in objects.pods if facts.is_controlled_by(pod, uid)]


def _orphans(key: ClusterKey, objects: _Objects) -> list[Object]:
    """Return the pods of a deleted StatefulSet that the current one has not adopted."""
    own = {pod["metadata"]["name"] for pod in _own_pods(objects)}
    return [
        pod
        for pod in objects.pods
        if (name := pod["metadata"]["name"]) not in own
        and name == names.pod(key.name, names.ordinal(name))
    ]


def _only(children: list[tuple[Kind, Object]], wanted: Kind) -> Object | None:
    return next((object_ for kind, object_ in children if kind == wanted), None)


def _addresses(pods: list[Object]) -> dict[str, str]:
    """Return the admin API address of each pod that has one, by pod name."""
    found = {pod["metadata"]["name"]: facts.pod_address(pod, names.ADMIN_PORT) for pod in pods}
    return {pod: address for pod, address in found.items() if address}


def _stateful_set_key(cluster: str) -> ChildKey:
    return ChildKey(STATEFUL_SET.name, names.stateful_set(cluster))
