"""What the sidecar asks for and may use where a spec names only a part of it. Pure.

The CRD's defaults hold for a field that is not there at all: whoever writes `requests: {cpu: 250m}`
would lose the memory. So each amount has its default by itself. An empty object means nothing, as
it says; a default never contradicts what is given.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from parti_operator.quantities import amount

# As in the CRD.
DEFAULTS: Final[Mapping[str, Mapping[str, str]]] = {
    "requests": {"cpu": "100m", "memory": "128Mi"},
    "limits": {"memory": "512Mi"},
}


def filled(resources: Mapping[str, Any]) -> dict[str, Any]:
    """The same, with the amounts that were left out."""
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
    """Whether a request lies above its limit, for which Kubernetes refuses the pods."""
    requests, limits = (resources.get(field) or {} for field in ("requests", "limits"))
    return any((amount(requests.get(name)) or 0) > (amount(limits[name]) or 0) for name in limits)
