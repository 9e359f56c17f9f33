"""The CRD and the spec parser agree on fields, enum values and bounds.

Users see the schema and the API server enforces it, but the operator follows the parser. A field
that only one of them knows either has no effect or has a hidden default.
"""

import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Any

import pytest

from parti_common.formats.gateway_routes import ROUTE_FIELDS
from parti_common.text.quantities import duration_ms
from parti_operator import names
from parti_operator.spec import InvalidSpecError, parse
from parti_operator.spec.rules import RESERVED_VARIABLES
from tests.charts.crd_cases import BAD_ROUTES, BAD_STORAGE
from tests.charts.crd_cases import resource as changed_resource
from tests.parti_operator.defaults import SIDECAR_IMAGE, crd_schema, particluster, with_defaults
from tests.parti_operator.samples import FULL

# Fields that are passed through to Kubernetes without being parsed.
OPAQUE = {
    "template",
    "sidecar.resources",
    "sidecar.env[]",
    "sidecar.volumeMounts[]",
    "backup.affinity",
    "backup.resources",
    "backup.volumeMounts[]",
    "commonMetadata.annotations",
    "commonMetadata.labels",
    "entities.resources",
    "entities.volumeMounts[]",
    "gateway.routes[]",  # parsed by the grammar that the sidecar uses too
    "networkPolicy.from[]",
    "service.annotations",
    "service.labels",
    "service.ports[]",
    "monitoring.podMonitorLabels",
    "volumeClaimTemplates[]",
}
SPEC: Mapping[str, Any] = crd_schema()["properties"]["spec"]
EVERYTHING = {
    **FULL,
    "placement": {**FULL["placement"], "weightLabel": "example.com/weight"},
    "tls": {"enabled": True, "secretName": "orders-certificate"},
    "commonMetadata": {"labels": {"team": "shop"}},
    "http": {"port": 8081},
    "backup": {"schedule": "@daily", "claimName": "backups"},
    "restore": {"claimName": "backups"},
    "items": [{"set": "regions", "names": [{"name": "eu"}]}],
    "tracing": {"endpoint": "http://127.0.0.1:4318"},
    "rollingUpdate": {"maxUnavailable": "25%", "holdOnErrors": True},
}
GATEWAY = {"port": 8080, "routes": [{"path": "/docs/{key}"}]}
ENTITIES = {"store": {"secretKeyRef": {"name": "shop-db", "key": "url"}}}


def fields(schema: Mapping[str, Any], at: str = "") -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the path and schema of every field below `schema`, except inside `OPAQUE` ones."""
    for name, field in schema.get("properties", {}).items():
        path = f"{at}.{name}" if at else name
        yield path, field
        if path not in OPAQUE:
            yield from fields(field, path)
        if "items" in field and f"{path}[]" not in OPAQUE:
            yield from fields(field["items"], f"{path}[]")


FIELDS = dict(fields(SPEC))


class Recorder(dict[str, Any]):
    """A mapping that records the path of every key that is read."""

    def __init__(self, content: Mapping[str, Any], at: str, seen: set[str]) -> None:
        self._at = at
        self._seen = seen
        super().__init__({name: self._wrapped(name, value) for name, value in content.items()})

    def _wrapped(self, name: str, value: Any) -> Any:
        path = self._path(name)
        if isinstance(value, dict) and path not in OPAQUE:
            return Recorder(value, path, self._seen)
        if isinstance(value, list) and f"{path}[]" not in OPAQUE:
            return [
                Recorder(item, f"{path}[]", self._seen) if isinstance(item, dict) else item
                for item in value
            ]
        return value

    def _path(self, name: str) -> str:
        return f"{self._at}.{name}" if self._at else name

    def get(self, name: str, default: Any = None) -> Any:
        self._seen.add(self._path(name))
        return super().get(name, default)

    def __getitem__(self, name: str) -> Any:
        self._seen.add(self._path(name))
        return super().__getitem__(name)


def with_field(path: str, value: Any) -> dict[str, Any]:
    """Return a PartiCluster with the field at `path` set to `value`."""
    service = {"type": "NodePort", "ports": [{"name": "web", "port": 80}]}
    resource = particluster(http={"port": 8080}, service=service, backup=EVERYTHING["backup"])
    if path.startswith("gateway."):
        resource = particluster(gateway=GATEWAY)
    elif path.startswith("entities."):
        resource = particluster(http={"port": 8080}, entities=ENTITIES)
    *parents, last = path.replace("[]", "").split(".")
    section = resource["spec"]
    for name in parents:
        section = section.setdefault(name, {})
    section[last] = value
    return resource


def refused(path: str, value: Any) -> bool:
    """Return whether the parser reports a problem at this very field."""
    try:
        parse(with_field(path, value), SIDECAR_IMAGE)
    except InvalidSpecError as error:
        return any(problem.path == f"spec.{path}" for problem in error.problems)
    return False


def test_the_parser_reads_every_field_and_no_other() -> None:
    seen: set[str] = set()
    for resource in (
        particluster(**EVERYTHING),
        particluster(gateway=GATEWAY),
        particluster(http={"port": 8080}, entities=ENTITIES),
    ):
        resource["spec"] = Recorder(resource["spec"], "", seen)
        parse(resource, SIDECAR_IMAGE)
    assert seen == set(FIELDS)


def test_a_cluster_of_defaults_is_valid() -> None:
    parse(particluster(), SIDECAR_IMAGE)


def enumerations() -> list[tuple[str, Any]]:
    return [(path, word) for path, field in FIELDS.items() for word in field.get("enum", ())]


@pytest.mark.parametrize(("path", "word"), enumerations())
def test_every_enum_value_of_the_schema_is_accepted(path: str, word: Any) -> None:
    assert not refused(path, word)


def bounds() -> list[tuple[str, int]]:
    return [
        (path, field[bound])
        for path, field in FIELDS.items()
        if "[]" not in path
        for bound in ("minimum", "maximum")
        if bound in field
    ]


@pytest.mark.parametrize(("path", "value"), bounds())
def test_bounds_of_the_schema_are_within_those_of_the_parser(path: str, value: int) -> None:
    assert not refused(path, value)


def durations() -> list[tuple[str, Mapping[str, Any]]]:
    return [
        (path, field) for path, field in FIELDS.items() if "ms|s|m|h" in field.get("pattern", "")
    ]


def test_the_schema_has_duration_fields() -> None:
    assert len(durations()) == 19


@pytest.mark.parametrize("text", ["0s", "1ms", "1h30m", "90s", "2s", "", "5", "-1s", "s", "1us"])
def test_the_schema_and_the_parser_agree_on_durations_in_whole_units(text: str) -> None:
    for path, field in durations():
        taken = re.search(field["pattern"], text) is not None
        assert taken == (duration_ms(text) is not None), path


@pytest.mark.parametrize("text", ["1%", "25%", "100%", "0%", "101%", "025%", "25", "2.5%", "25 %"])
def test_the_schema_and_the_parser_accept_the_same_percentages(text: str) -> None:
    path = "rollingUpdate.maxUnavailable"
    assert (re.search(FIELDS[path]["pattern"], text) is None) == refused(path, text)


def duration_bounds() -> list[tuple[str, str]]:
    """Return the minimum and maximum durations in each field's CEL rules, with its path."""
    return [
        (path, text)
        for path, field in durations()
        for rule in field.get("x-kubernetes-validations", ())
        for text in re.findall(r"duration\('([^']+)'\)", rule["rule"])
    ]


@pytest.mark.parametrize(("path", "text"), duration_bounds())
def test_bounds_of_durations_are_within_those_of_the_parser(path: str, text: str) -> None:
    # These depend on other fields: the mode, and the handover timeout.
    assert not refused(path, text) or path in {"availableFor", "gateway.finishTime"}


def test_the_fields_of_routes_are_those_of_the_grammar() -> None:
    assert set(FIELDS["gateway.routes"]["items"]["properties"]) == set(ROUTE_FIELDS)


@pytest.mark.parametrize("route", [route for route, _ in BAD_ROUTES], ids=str)
def test_the_parser_refuses_the_routes_that_the_schema_refuses(route: Mapping[str, Any]) -> None:
    assert refused("gateway.routes", [route])


@pytest.mark.parametrize("changes", [changes for changes, _ in BAD_STORAGE], ids=str)
def test_the_parser_refuses_the_backups_and_mounts_that_the_schema_refuses(changes) -> None:
    given = {**changed_resource(changes), "metadata": particluster()["metadata"]}
    with pytest.raises(InvalidSpecError, match=r"backup|restore|volumeMounts"):
        parse(with_defaults(given), SIDECAR_IMAGE)


def test_reserved_variables_are_the_same() -> None:
    name = SPEC["properties"]["sidecar"]["properties"]["env"]["items"]["properties"]["name"]
    (rule,) = [row["rule"] for row in name["x-kubernetes-validations"] if "PARTI_" in row["rule"]]
    assert set(re.findall(r"'(PARTI_\w+)'", rule)) == RESERVED_VARIABLES


def test_the_length_of_names_is_the_same() -> None:
    rules = [row["rule"] for row in crd_schema()["x-kubernetes-validations"]]
    assert f"self.metadata.name.size() <= {names.NAME_LENGTH_MAX}" in rules


def test_reserved_ports_and_names_are_the_same() -> None:
    pod = SPEC["properties"]["template"]["properties"]["spec"]
    rules = " ".join(row["rule"] for row in pod["x-kubernetes-validations"])
    assert f"containerPort < {min(names.SIDECAR_PORTS)}" in rules
    assert f"containerPort > {max(names.SIDECAR_PORTS)}" in rules
    assert f"!= '{names.SIDECAR_CONTAINER}'" in rules
    assert f"startsWith('{names.VOLUME_PREFIX}')" in rules


def test_every_field_has_a_description() -> None:
    assert [path for path, field in FIELDS.items() if not field.get("description")] == []


def test_filled_in_defaults_are_copies() -> None:
    before = deepcopy(dict(crd_schema()))
    particluster()["spec"]["lease"]["ttl"] = "changed"
    assert crd_schema() == before
