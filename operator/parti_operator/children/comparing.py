"""Compare a live object with the desired one, without calling the API server. Pure.

The live object also has defaults and a status. So every desired field must be present in it, and an
extra field counts only if another manager owns it (see `ownership`). The exceptions:

- Lists must have the desired length and selectors exactly the desired keys, because an addition
  changes their meaning.
- The API server drops empty values (`env: []`, `hostNetwork: false`, `value: ""`), so an absent
  field matches them. It keeps a zero only for the fields in `_POINTERS`.
- Quantities are compared by value: `1000m` comes back as `1`.

Every pass compares every child, so types are checked against `dict` and `list`; abstract base
classes take 50% longer. A field that is no longer desired shows in the spec hash (see `common`).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from parti_common.kube.quantities import QUANTITIES, QUANTITY_MAPS, amount
from parti_operator.children.ownership import additions

# Fields for which absent differs from zero, so the API server keeps an explicit zero.
_POINTERS = frozenset(
    {
        "allowPrivilegeEscalation",
        "automountServiceAccountToken",
        "blockOwnerDeletion",
        "controller",
        "defaultMode",
        "enableServiceLinks",
        "expirationSeconds",
        "fsGroup",
        "hostUsers",
        "maxUnavailable",
        "mode",
        "optional",
        "priority",
        "privileged",
        "readOnlyRootFilesystem",
        "replicas",
        "runAsGroup",
        "runAsNonRoot",
        "runAsUser",
        "setHostnameAsFQDN",
        "shareProcessNamespace",
        "storageClassName",
        "terminationGracePeriodSeconds",
        "tolerationSeconds",
    }
)
# Maps, which the API server drops when empty. It keeps other empty objects (`emptyDir: {}`).
_MAPS = frozenset(
    {"annotations", "data", "labels", "limits", "matchLabels", "nodeSelector", "requests"}
)
# Kubernetes fields that must match exactly, because an additional key changes their meaning.
_EXACT = frozenset(
    {
        "labelSelector",
        "matchLabels",
        "namespaceSelector",
        "nodeSelector",
        "podSelector",
        "selector",
    }
)
# Fields in which the API server replaces a zero with a default.
_NEVER_ZERO = frozenset({"failureThreshold", "periodSeconds", "successThreshold", "timeoutSeconds"})


def differs(desired: Mapping[str, Any], live: Mapping[str, Any]) -> bool:
    """Return whether `live` must be written to match `desired`."""
    if not _is_within(desired, live, is_quantity=False, is_exact=False):
        return True
    return bool(additions(desired, live))


def _is_within(
    desired: Mapping[str, Any], live: Mapping[str, Any], *, is_quantity: bool, is_exact: bool
) -> bool:
    if is_exact and not live.keys() <= desired.keys():
        return False
    for key, wanted in desired.items():
        found = live.get(key)
        if isinstance(wanted, str) and wanted == found:
            continue  # fast path for the most common case
        if not _field_matches(key, wanted, found, is_quantity=is_quantity or key in QUANTITIES):
            return False
    return True


def _field_matches(key: str, wanted: object, found: object, *, is_quantity: bool) -> bool:
    if found is None:
        return _is_dropped(key, wanted)
    if key in _NEVER_ZERO and wanted == 0:
        return True
    return _matches(key, wanted, found, is_quantity=is_quantity)


def _matches(key: str, wanted: object, found: object, *, is_quantity: bool) -> bool:
    if wanted is None:
        return True  # a null field matches any value
    if isinstance(wanted, dict):
        return isinstance(found, dict) and _is_within(
            wanted, found, is_quantity=key in QUANTITY_MAPS, is_exact=key in _EXACT
        )
    if isinstance(wanted, list):
        return isinstance(found, list) and _lists_match(key, wanted, found)
    if is_quantity and (value := amount(wanted)) is not None:
        return value == amount(found)
    return type(wanted) is type(found) and wanted == found


def _lists_match(key: str, wanted: Sequence[object], found: Sequence[object]) -> bool:
    return len(wanted) == len(found) and all(
        _matches(key, one, other, is_quantity=False)
        for one, other in zip(wanted, found, strict=True)
    )


def _is_dropped(key: str, wanted: object) -> bool:
    """Return whether the API server drops the field when it has this value."""
    if wanted is None:
        return True
    if isinstance(wanted, dict):
        return not wanted and key in _MAPS
    if isinstance(wanted, list):
        return not wanted
    return not wanted and key not in _POINTERS
