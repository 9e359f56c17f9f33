"""A stand-in for an invalid spec, so that its cluster can still be observed. Pure."""

from parti_operator.spec import values


def placeholder(ref: values.ClusterRef) -> values.ClusterSpec:
    """Return a paused spec in which only `ref` is real, so no plan acts on the other fields."""
    keep = values.Retention.RETAIN
    return values.ClusterSpec(
        ref=ref,
        cluster_id=ref.uid,
        paused=True,
        generation=0,
        replicas=0,
        partitions=0,
        voters=0,
        mode=values.Mode.STRICT,
        available_for_ms=0,
        template={},
        placement=values.Placement(
            strategy=values.Strategy.BALANCED,
            load_aware=False,
            weights=(),
            weight_label="",
            coalesce_quiet_ms=0,
            coalesce_max_ms=0,
            cooldown_ms=0,
        ),
        rebalance=values.Rebalance(mode=values.RebalanceMode.MANUAL, moves_in_flight_max=0),
        lease_ttl_ms=0,
        timeouts=values.Timeouts(drain_ms=0, handover_ms=0, worker_grace_ms=0, failure_ms=0),
        sidecar=values.Sidecar(
            image="", names_image=False, image_pull_policy="", resources={}, env=(), log_level=""
        ),
        storage=values.Storage(
            size="", class_name=None, when_deleted=keep, when_scaled=keep, ephemeral=False
        ),
        volume_claims=(),
        max_unavailable=0,
        service_annotations={},
        child_names=values.ChildNames(
            service="", disruption_budget="", network_policy="", pod_monitor=""
        ),
        network_policy=False,
        pod_monitor=False,
        pod_monitor_labels={},
        topology_spread=values.TopologySpread.DISABLED,
    )
