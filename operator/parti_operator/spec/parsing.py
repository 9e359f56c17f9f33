"""Parse a PartiCluster object into a `ClusterSpec`. Pure.

The API server fills in the defaults, which are defined only in the CRD. The exceptions are the
sidecar image, whose default depends on the operator's version, and fields that stay unset, so that
a later default also reaches existing clusters.
"""

import re
from collections.abc import Mapping
from typing import Any

from parti_common.kube import clusters
from parti_common.timeouts import DRAIN_MS, derive_timeouts
from parti_operator import names
from parti_operator.spec.backups import read_backup, read_restore
from parti_operator.spec.common_metadata import read_common_metadata
from parti_operator.spec.entities import read_entities
from parti_operator.spec.gateway import read_gateway
from parti_operator.spec.items import read_items
from parti_operator.spec.mounts import read_mounts
from parti_operator.spec.nulls import without_nulls
from parti_operator.spec.problems import InvalidSpecError, Problem
from parti_operator.spec.reading import Section
from parti_operator.spec.rules import contradictions
from parti_operator.spec.settings import read_http, read_settings
from parti_operator.spec.sidecar_resources import read_resources
from parti_operator.spec.template_rules import template_problems
from parti_operator.spec.values import (
    VOTERS_ALLOWED,
    ChildNames,
    ClusterRef,
    ClusterSpec,
    LoadBy,
    Mode,
    OrdinalWeight,
    Placement,
    Rebalance,
    RebalanceMode,
    Retention,
    ServiceType,
    Sidecar,
    Storage,
    Strategy,
    Timeouts,
    Tls,
    TopologySpread,
)

REPLICAS_MAX = clusters.REPLICAS_MAX
PARTITIONS_MAX = 65_536
WEIGHT_MAX = 1_000
MOVES_MAX = 4_096
LEASE_TTL_MS_MIN = 200
SECOND_MS = 1_000
HOUR_MS = 3_600 * SECOND_MS
DAY_MS = 24 * HOUR_MS
_ORDINALS = re.compile(r"(\d{1,4})(?:-(\d{1,4}))?")
_PERCENTAGE = re.compile(r"([1-9][0-9]?|100)%")


def parse(resource: Mapping[str, Any], sidecar_image: str) -> ClusterSpec:
    """Parse and validate a PartiCluster, with a default `sidecar_image`. Raises
    InvalidSpecError.
    """
    if unread := (resource.get("metadata") or {}).get(names.UNREAD):
        raise InvalidSpecError([Problem(*each) for each in unread.items()])
    cluster = _read(resource, sidecar_image)
    problems = contradictions(cluster) + template_problems(cluster.template)
    if problems:
        raise InvalidSpecError(problems)
    return cluster


def read_ref(resource: Mapping[str, Any]) -> ClusterRef:
    """Return the namespace, name and UID of a PartiCluster, even if its spec is invalid."""
    metadata = Section(resource, "").section("metadata")
    return ClusterRef(metadata.text("namespace"), metadata.text("name"), metadata.text("uid"))


def read_names(resource: Mapping[str, Any]) -> ChildNames:
    """Return the children's names from `spec.names`, with defaults for those omitted."""
    cluster = read_ref(resource).name
    spec = Section(resource, "").section("spec")
    given = spec.section("names") if spec.has("names") else Section({}, "spec.names")
    return ChildNames(
        service=_optional_text(given, "service") or names.client_service(cluster),
        disruption_budget=_optional_text(given, "disruptionBudget")
        or names.disruption_budget(cluster),
        network_policy=_optional_text(given, "networkPolicy") or names.network_policy(cluster),
        pod_monitor=_optional_text(given, "podMonitor") or names.pod_monitor(cluster),
    )


def read_tls(resource: Mapping[str, Any]) -> Tls:
    """Return the settings in `spec.tls`."""
    spec = Section(resource, "").section("spec")
    given = spec.section("tls") if spec.has("tls") else Section({}, "spec.tls")
    return Tls(
        enabled=given.flag("enabled") if given.has("enabled") else None,
        secret=_optional_text(given, "secretName"),
    )


def _read(resource: Mapping[str, Any], sidecar_image: str) -> ClusterSpec:
    root = Section(resource, "")
    spec = root.section("spec")
    mode = spec.choice("mode", Mode)
    ref, gateway = read_ref(resource), read_gateway(spec)
    return ClusterSpec(
        ref=ref,
        cluster_id=ref.uid,
        generation=root.section("metadata").number("generation", 1, 1 << 62),
        replicas=spec.number("replicas", 1, REPLICAS_MAX),
        partitions=spec.number("partitions", 1, PARTITIONS_MAX),
        voters=spec.number("voters", VOTERS_ALLOWED[0], VOTERS_ALLOWED[-1]),
        mode=mode,
        available_for_ms=_optional_ms(spec, "availableFor"),
        template=without_nulls(spec.section("template").value),
        placement=_placement(spec.section("placement")),
        rebalance=_rebalance(spec.section("rebalance")),
        lease_ttl_ms=spec.section("lease").duration_ms("ttl", LEASE_TTL_MS_MIN, HOUR_MS),
        timeouts=_timeouts(spec.section("timeouts")),
        sidecar=_sidecar(spec, sidecar_image),
        storage=_storage(spec.section("storage")),
        volume_claims=tuple(row.value for row in spec.objects("volumeClaimTemplates")),
        max_unavailable=spec.section("disruption").number("maxUnavailable", 0, REPLICAS_MAX),
        service_annotations=spec.section("service").texts("annotations"),
        child_names=read_names(resource),
        network_policy=spec.section("networkPolicy").flag("enabled"),
        pod_monitor=spec.section("monitoring").flag("podMonitor"),
        pod_monitor_labels=spec.section("monitoring").texts("podMonitorLabels"),
        topology_spread=spec.choice("topologySpread", TopologySpread),
        paused=spec.flag("paused"),
        tls=read_tls(resource),
        items=read_items(spec),
        http=read_http(spec),
        settings=(*read_settings(spec), *(gateway.settings if gateway else ())),
        service_type=_service_type(spec.section("service")),
        service_ports=tuple(row.value for row in spec.section("service").objects("ports")),
        backup=read_backup(spec),
        restore=read_restore(spec, ref.name),
        service_labels=spec.section("service").texts("labels"),
        service_policies=_service_policies(spec.section("service")),
        gateway=gateway,
        entities=read_entities(spec),
        min_ready_ms=_min_ready_ms(spec),
        holds_on_errors=_holds_on_errors(spec),
        roll_pods_max=_roll_pods_max(spec),
        application_peers=_peers(spec.section("networkPolicy")),
        common_metadata=read_common_metadata(spec),
    )


def _peers(policy: Section) -> tuple[Mapping[str, Any], ...] | None:
    return tuple(row.value for row in policy.objects("from")) if policy.has("from") else None


def _roll_pods_max(spec: Section) -> int | None:
    """Return how many pods an update may replace together. Percentages are rounded down."""
    name = "maxUnavailable"
    if not spec.has("rollingUpdate") or not (given := spec.section("rollingUpdate")).has(name):
        return None
    if not isinstance(text := given.value[name], str):
        return given.number(name, 1, REPLICAS_MAX)
    if not _PERCENTAGE.fullmatch(text):
        raise given.refusal(name, f"must be a number or a percentage from 1% to 100%, not {text!r}")
    return max(1, spec.number("replicas", 1, REPLICAS_MAX) * int(text[:-1]) // 100)


def _holds_on_errors(spec: Section) -> bool:
    name = "holdOnErrors"
    is_given = spec.has("rollingUpdate") and spec.section("rollingUpdate").has(name)
    return not is_given or spec.section("rollingUpdate").flag(name)


def _min_ready_ms(spec: Section) -> int:
    if not spec.has("minReadySeconds"):
        return 0
    return spec.number("minReadySeconds", 0, DAY_MS // SECOND_MS) * SECOND_MS


def _service_type(section: Section) -> ServiceType:
    return section.choice("type", ServiceType) if section.has("type") else ServiceType.CLUSTER_IP


def _service_policies(section: Section) -> dict[str, str]:
    fields = ("externalTrafficPolicy", "ipFamilyPolicy")
    return {name: section.text(name) for name in fields if section.has(name)}


def _placement(section: Section) -> Placement:
    coalescing = section.section("coalescing")
    return Placement(
        strategy=section.choice("strategy", Strategy),
        load_aware=section.flag("loadAware"),
        weights=tuple(_weight(row) for row in section.objects("weights")),
        weight_label=_optional_text(section, "weightLabel"),
        coalesce_quiet_ms=coalescing.duration_ms("quiet", 0, DAY_MS),
        coalesce_max_ms=coalescing.duration_ms("max", 0, DAY_MS),
        cooldown_ms=section.duration_ms("cooldown", 0, DAY_MS),
        load_by=section.choice("loadBy", LoadBy) if section.has("loadBy") else None,
    )


def _weight(section: Section) -> OrdinalWeight:
    text = section.text("ordinals")
    found = _ORDINALS.fullmatch(text)
    if found is None:
        raise section.refusal(
            "ordinals", f"must be an ordinal or a range such as 0-3, not {text!r}"
        )
    first = int(found[1])
    last = first if found[2] is None else int(found[2])
    if first > last:
        raise section.refusal("ordinals", f"must be an ascending range, not {text}")
    return OrdinalWeight(first, last, section.number("weight", 1, WEIGHT_MAX))


def _rebalance(section: Section) -> Rebalance:
    return Rebalance(
        mode=section.choice("mode", RebalanceMode),
        moves_in_flight_max=section.number("maxConcurrentMoves", 1, MOVES_MAX),
    )


def _timeouts(section: Section) -> Timeouts:
    """Return the timeouts. With a patience, a drain of the default length is extended to fit it.

    The API server fills in the default, so it cannot be distinguished from an omitted drain.
    """
    drain_ms = section.duration_ms("drain", SECOND_MS, HOUR_MS // 2)
    handover_ms, patience_ms = section.duration_ms("handover", 1, HOUR_MS // 2), None
    if section.has("patience"):
        patience_ms = section.duration_ms("patience", 0, HOUR_MS // 2)
        if drain_ms == DRAIN_MS:
            drain_ms = derive_timeouts(handover_ms=handover_ms, patience_ms=patience_ms).drain_ms
    has_grace = section.has("workerGrace")
    return Timeouts(
        drain_ms=drain_ms,
        handover_ms=handover_ms,
        patience_ms=patience_ms,
        worker_grace_ms=section.duration_ms("workerGrace", 0, HOUR_MS) if has_grace else 0,
        has_former_grace=has_grace and section.text("workerGrace") == "5s",
        failure_ms=section.duration_ms("failure", SECOND_MS, DAY_MS),
    )


def _sidecar(spec: Section, default_image: str) -> Sidecar:
    section = spec.section("sidecar")
    return Sidecar(
        image=_optional_text(section, "image") or default_image,
        names_image=bool(_optional_text(section, "image")),
        image_pull_policy=section.text("imagePullPolicy"),
        resources=read_resources(section),
        env=tuple(row.value for row in section.objects("env")),
        log_level=section.text("logLevel"),
        mounts=read_mounts(spec, "sidecar"),
    )


def _storage(section: Section) -> Storage:
    retention = section.section("retention")
    return Storage(
        size=section.text("size"),
        class_name=section.text("className") if section.has("className") else None,
        when_deleted=retention.choice("whenDeleted", Retention),
        when_scaled=retention.choice("whenScaled", Retention),
        ephemeral=section.flag("ephemeral"),
        labels=section.texts("labels"),
        annotations=section.texts("annotations"),
    )


def _optional_ms(section: Section, name: str) -> int:
    return section.duration_ms(name, 1, HOUR_MS) if section.has(name) else 0


def _optional_text(section: Section, name: str) -> str:
    return section.text(name) if section.has(name) else ""
