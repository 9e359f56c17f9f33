"""Name a pod template's service account in both of its fields. Pure.

The API server copies `serviceAccountName` and the deprecated `serviceAccount` to each other. A copy
has no manager, so an apply without the account would keep it, and pods would keep their rights.
The fields are added only to the request, so that they change no hash of a template.
"""

from typing import Final

from parti_operator.kube.api import Object

_POD_SPECS: Final = {
    "StatefulSet": ("spec", "template", "spec"),
    "CronJob": ("spec", "jobTemplate", "spec", "template", "spec"),
}


def with_account(object_: Object) -> Object:
    """Return the object with both fields in its pod template, even if they are empty."""
    path = _POD_SPECS.get(object_["kind"])
    return object_ if path is None else _with_both(object_, path)


def _with_both(value: Object, path: tuple[str, ...]) -> Object:
    if path:
        return {**value, path[0]: _with_both(value[path[0]], path[1:])}
    name = value.get("serviceAccountName") or value.get("serviceAccount") or ""
    return {**value, "serviceAccountName": name, "serviceAccount": name}
