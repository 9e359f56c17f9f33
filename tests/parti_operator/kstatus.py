"""Judge a custom resource by the kstatus convention, as Helm 4 and Flux do."""


def verdict(resource):
    """Return "Current", "InProgress" or "Failed"."""
    status, generation = resource.get("status", {}), resource["metadata"]["generation"]
    if status.get("observedGeneration", generation) != generation:
        return "InProgress"
    holds = {row["type"]: row["status"] for row in status.get("conditions", ())}
    for kind, meaning in (("Reconciling", "InProgress"), ("Stalled", "Failed")):
        if holds.get(kind) == "True":
            return meaning
    return "Current" if holds.get("Ready", "True") == "True" else "InProgress"
