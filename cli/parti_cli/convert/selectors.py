"""Find label selectors in an object, and evaluate them. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from parti_cli.convert.kube_yaml import FieldPath
from parti_cli.convert.shapes import Selector

__all__ = ["fields_named", "keys_of", "selects"]


def selects(selector: Any, labels: Mapping[str, str]) -> bool:
    """Return whether a label selector matches the labels. Raises ValueError if it is invalid."""
    try:
        checked = msgspec.convert(selector, Selector)
    except msgspec.ValidationError as error:
        raise ValueError(f"the label selector {selector} is invalid: {error}") from None
    for row in checked.get("matchExpressions", ()):
        has_values = row["operator"] in {"In", "NotIn"}
        found = (
            labels.get(row["key"]) in row.get("values", ()) if has_values else row["key"] in labels
        )
        if found != (row["operator"] in {"In", "Exists"}):
            return False
    return checked.get("matchLabels", {}).items() <= labels.items()


def keys_of(selector: Mapping[str, Any]) -> set[str]:
    """Return the labels that a label selector looks at."""
    rows = selector.get("matchExpressions", ())
    return {*selector.get("matchLabels", ()), *(row["key"] for row in rows)}


def fields_named(name: str, value: Any, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Any]]:
    """Yield the path and the content of each mapping in `value` that has the field `name`."""
    if isinstance(value, dict):
        if name in value:
            yield path, value
        for key, field in value.items():
            yield from fields_named(name, field, (*path, key))
    elif isinstance(value, list):
        for position, item in enumerate(value):
            yield from fields_named(name, item, (*path, position))
