"""The surface that no page or schema lists: routes, exit codes, Kubernetes names and constants.

If one of the table's constants changed, two versions would disagree on what a stored command does.
All are found by name, because modules may move.
"""

import importlib
from collections.abc import Iterator
from typing import Final
from unittest.mock import Mock

from tests.released.finding import found

_OF_THE_TABLE: Final = (
    "CHANGES_KEPT",
    "COMMANDS_MAX",
    "EPOCHS_SKIPPED",
    "LEASE_TTL_MS_MAX",
    "LEASE_TTL_MS_MIN",
    "MOVES_IN_FLIGHT_LIMIT",
    "PARTITIONS_MAX",
    "PROTOCOL_VERSION",
    "TEXT_BYTES_MAX",
    "VOTERS_ALLOWED",
)
_SIDECAR_EXITS: Final = ("FAILED", "CANNOT_START", "DAMAGED", "NEW_QUORUM")


def facts() -> Iterator[str]:
    yield from _http_routes()
    yield from (f"exit parti {code.name} = {code.value}" for code in found("parti_cli", "ExitCode"))
    for name in _SIDECAR_EXITS:
        yield f"exit parti-sidecar {name} = {found('parti_sidecar', f'EXIT_{name}')}"
    yield from (f"condition {each.value}" for each in found("parti_operator", "ConditionType"))
    yield from (f"event {each.value}" for each in found("parti_operator", "EventReason"))
    for name, value in vars(importlib.import_module("parti_operator.names")).items():
        if name.isupper() and isinstance(value, str | int):
            yield f"on kubernetes {value}"
    yield from _constants()


def _http_routes() -> Iterator[str]:
    pages = found("parti_sidecar", "sidecar_routes")(Mock(), Mock())
    data = found("parti_sidecar", "DataPaths")(Mock(), Mock()).routes
    for path, methods in (pages | data).items():
        yield from (f"route {method} {path}" for method in methods)


def _constants() -> Iterator[str]:
    for name in _OF_THE_TABLE:
        yield f"constant {name} = {found('parti_shard', name)}"
    for name, value in vars(importlib.import_module("parti_kv.limits")).items():
        if name.isupper():
            yield f"constant of the store {name} = {value}"
