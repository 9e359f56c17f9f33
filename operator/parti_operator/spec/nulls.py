"""Read the nulls that server-side apply leaves in a pod template as empty values. Pure.

When an apply empties a field of a custom resource, as `resources: {}` does in a rollback, the API
server stores null. With the empty value restored, the template equals that of the earlier release,
so the pods that still have it are not replaced.
"""

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

# The fields that are `nullable` in the CRD.
_METADATA = ("labels", "annotations")
_POD = ("securityContext", "nodeSelector", "affinity")
_CONTAINER = ("resources", "securityContext", "lifecycle")


def without_nulls(template: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a copy of the template with empty values in place of the nulls that the CRD allows."""
    copy = deepcopy(template)
    _restore(copy.get("metadata"), _METADATA)
    if isinstance(pod := copy.get("spec"), dict):
        _restore(pod, _POD)
        for field in ("containers", "initContainers"):
            for container in pod.get(field) or ():
                _restore(container, _CONTAINER)
    return copy


def _restore(parent: object, fields: tuple[str, ...]) -> None:
    if isinstance(parent, dict):
        parent.update({name: {} for name in fields if parent.get(name, {}) is None})
