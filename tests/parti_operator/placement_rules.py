"""Users' rules for placing pods, and whether the default anti-affinity may be added to each."""

PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_NODES = {"matchExpressions": [{"key": "pool", "operator": "Exists"}]}
_PODS = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "db"}}}
_SPREAD = {**_PODS, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}

RULES = [
    ({}, True),
    ({"affinity": {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": [_NODES]}}}}, True),
    ({"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 1, "preference": _NODES}]}}}, False),
    ({"affinity": {"podAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": _PODS}]}}}, False),
    ({"affinity": {"podAntiAffinity": {_REQUIRED: [_PODS]}}}, False),
    ({"topologySpreadConstraints": [_SPREAD]}, False),
]


def check_affinity(template, rules, *, is_added):
    """Check that a template has the user's affinity, and avoids its own pods if `is_added`."""
    affinity = dict(template["spec"].get("affinity", {}))
    if is_added:
        [term] = (each["podAffinityTerm"] for each in affinity.pop("podAntiAffinity")[PREFERRED])
        assert term["topologyKey"] == "kubernetes.io/hostname"
        selector = term["labelSelector"]["matchLabels"]
        assert {}.items() < selector.items() <= template["metadata"]["labels"].items()
    assert affinity == rules.get("affinity", {})
