"""Fill in the sidecar's requests and limits when the spec gives only some of them. Pure.

The CRD's defaults apply only to a field that is entirely absent, so `requests: {cpu: 250m}` would
lose the memory request. Here each quantity is defaulted separately. An empty object stays empty,
and a default is adjusted so that it never conflicts with a given value.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from parti_operator.quantities import amount

# The same defaults as in the CRD.
DEFAULTS: Final[Mapping[str, Mapping[str, str]]] = {
    "requests": {"cpu": "100m", "memory": "128Mi"},
    "limits": {"memory": "512Mi"},
}


def filled(resources: Mapping[str, Any]) -> dict[str, Any]:
    """Return `resources` with defaults for the omitted quantities."""
    given = {field: resources.get(field) or {} for field in DEFAULTS}
    whole = {
        field: {**DEFAULTS[field], **amounts} if amounts else {} for field, amounts in given.items()
    }
    for name, limit in whole["limits"].items():
        request = whole["requests"].get(name)
        if request is None or (amount(request) or 0) <= (amount(limit) or 0):
            continue
        if request == DEFAULTS["requests"].get(name):
            whole["requests"][name] = limit
        elif limit == DEFAULTS["limits"].get(name):
            whole["limits"][name] = request
    return {**resources, **{field: whole[field] for field in whole if field in resources}}


def exceeds_limits(resources: Mapping[str, Any]) -> bool:
    """Return whether a request exceeds its limit, which makes Kubernetes reject the pods."""
    requests, limits = (resources.get(field) or {} for field in ("requests", "limits"))
    return any((amount(requests.get(name)) or 0) > (amount(limits[name]) or 0) for name in limits)
