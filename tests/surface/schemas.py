"""The surface of the schemas: protobuf messages, PartiClusters and the chart's values."""

import importlib
import json
import pkgutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import yaml
from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor, FileDescriptor

import parti_proto

_BOUNDS: Final = (
    ("integer", "", "minimum", "maximum"),
    ("string", " length", "minLength", "maxLength"),
    ("array", " length", "minItems", "maxItems"),
)
_TYPES: Final = {
    number: name.removeprefix("TYPE_").lower()
    for name, number in vars(FieldDescriptor).items()
    if name.startswith("TYPE_")
}


def facts(tree: Path) -> Iterator[str]:
    for module in pkgutil.iter_modules(parti_proto.__path__, "parti_proto."):
        if module.name.endswith("_pb2"):
            yield from _file(importlib.import_module(module.name).DESCRIPTOR)
    crd = yaml.safe_load((tree / "manifests" / "crd.yaml").read_text())["spec"]
    yield f"resource {crd['names']['plural']}.{crd['group']} {crd['names']['shortNames']}"
    for version in crd["versions"]:
        schema = version["schema"]["openAPIV3Schema"]
        yield from _schema(f"resource {version['name']}", schema, {})
        for column in version["additionalPrinterColumns"]:
            yield f"resource {version['name']} column {column['name']}: {column['jsonPath']}"
    chart = tree / "charts" / "parti"
    values = json.loads((chart / "values.schema.json").read_text())
    yield from _schema("chart", values, values["$defs"])
    yield from _defaults("chart", yaml.safe_load((chart / "values.yaml").read_text()))


# --- protobuf ---


def _file(file: FileDescriptor) -> Iterator[str]:
    for message in file.message_types_by_name.values():
        yield from _message(message)
    for values in file.enum_types_by_name.values():
        yield from _enum(values)
    for service in file.services_by_name.values():
        for method in service.methods:
            streams = (method.client_streaming, method.server_streaming)
            asked, told = ("stream " * each for each in streams)
            yield (
                f"rpc {method.full_name}({asked}{method.input_type.full_name})"
                f" gives {told}{method.output_type.full_name}"
            )


def _message(message: Descriptor) -> Iterator[str]:
    yield f"message {message.full_name}"
    for field in message.fields:
        kind = field.message_type or field.enum_type
        repeated = "repeated " if field.is_repeated else ""
        within = f", one of {field.containing_oneof.name}" if field.containing_oneof else ""
        named = kind.full_name if kind else _TYPES[field.type]
        yield f"field {field.full_name} = {field.number}: {repeated}{named}{within}"
    for inner in message.nested_types:
        yield from _message(inner)
    for values in message.enum_types:
        yield from _enum(values)


def _enum(values: EnumDescriptor) -> Iterator[str]:
    yield from (f"enum {values.full_name}.{each.name} = {each.number}" for each in values.values)


# --- JSON schemas ---


def _schema(path: str, given: Mapping[str, Any], shared: Mapping[str, Any]) -> Iterator[str]:
    """Yield the facts of a JSON schema. An absent limit counts as infinite, so a new one is
    noticed.
    """
    if "$ref" in given:
        given = shared[given["$ref"].rpartition("/")[2]]
    kind = given.get("type", "anything")
    yield f"{path}: {kind}"
    if "default" in given:
        yield f"{path} is {json.dumps(given['default'], sort_keys=True)} if absent"
    yield from _accepted(path, given, kind)
    if "properties" in given:
        yield f"{path} needs {', '.join(sorted(given.get('required', []))) or 'nothing'}"
    for name, inner in given.get("properties", {}).items():
        yield from _schema(f"{path}.{name}", inner, shared)
    if isinstance(given.get("additionalProperties"), dict):
        yield from _schema(f"{path}.*", given["additionalProperties"], shared)
    if "items" in given:
        yield from _schema(f"{path}[]", given["items"], shared)


def _accepted(path: str, given: Mapping[str, Any], kind: str) -> Iterator[str]:
    for of, what, low, high in _BOUNDS:
        if kind == of:
            yield f"{path}{what} at least {given.get(low, '-inf')}"
            yield f"{path}{what} at most {given.get(high, 'inf')}"
    if "enum" in given:
        yield from (f"{path} may be {value}" for value in given["enum"])
    elif kind == "string":
        yield f"{path} matches {given.get('pattern', 'anything')}"


def _defaults(path: str, given: Any) -> Iterator[str]:
    if isinstance(given, dict) and given:
        for name, inner in given.items():
            yield from _defaults(f"{path}.{name}", inner)
    else:
        yield f"{path} is {json.dumps(given)} if absent"
