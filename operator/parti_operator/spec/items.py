"""Parse `spec.items`, with the same validation as the sidecar. Pure."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache

from parti_common.formats.items import (
    DECLARED_MAX,
    WEIGHT_MAX,
    ItemSpec,
    check_name,
    check_set,
    value_of,
)
from parti_operator.spec.reading import Section
from parti_operator.spec.values import DeclaredItem


def read_items(spec: Section) -> tuple[DeclaredItem, ...] | None:
    """Return the items of all sets, sorted so that their order in the spec does not matter."""
    if not spec.has("items"):
        return None
    if isinstance(unparsed := spec.value["items"], bytes):
        return _read_text(unparsed)
    items = [_item(group, row) for group in spec.objects("items") for row in group.objects("names")]
    if len(items) > DECLARED_MAX:
        text = f"holds {len(items)} items, the limit is {DECLARED_MAX}: add more by `parti items`"
        raise spec.refusal("items", text)
    return tuple(sorted(items))


@lru_cache(maxsize=8)
def _read_text(text: bytes) -> tuple[DeclaredItem, ...] | None:
    """Read the items of a large resource, which `kube.decoding` leaves as text to save memory."""
    return read_items(Section({"items": json.loads(text)}, "spec"))


def _item(group: Section, row: Section) -> DeclaredItem:
    weight = row.number("weight", 1, WEIGHT_MAX) if row.has("weight") else 1
    set_name, name, data = group.text("set"), row.text("name"), row.value.get("data")
    with _refusing(group, "set"):
        check_set(set_name)
    with _refusing(row, "name"):
        check_name(name)
    with _refusing(row, "data"):
        value_of(ItemSpec(name, weight, data))
    text = "" if data is None else json.dumps(data, sort_keys=True, ensure_ascii=False)
    return DeclaredItem(set_name, name, weight, text)


@contextmanager
def _refusing(section: Section, field: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise section.refusal(field, f"is invalid: {error}") from error
