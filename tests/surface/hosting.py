"""The surface that applications in other languages use: the HTTP API and the entity host."""

import re
import subprocess
import sys
from collections.abc import Iterator
from importlib.resources import files
from typing import Final

import msgspec
import yaml

from tests.released.finding import found

_FROM_APPLICATIONS: Final = ("Manifest", "KindEntry", "Line", "Reminder", "Tell")


def facts() -> Iterator[str]:
    yield from _http_api()
    yield from _protocol()
    usage = subprocess.check_output([sys.executable, "-m", "parti_host.main", "--help"], text=True)
    yield from (f"host variable {name}" for name in re.findall(r"PARTI_HOST_\w+", usage))


def _http_api() -> Iterator[str]:
    text = files("parti_sidecar.http_api").joinpath("openapi.yaml").read_text("utf-8")
    for path, operations in yaml.safe_load(text)["paths"].items():
        common = operations.pop("parameters", [])
        for method, operation in operations.items():
            name = f"http {method.upper()} {path}"
            given = [*common, *operation.get("parameters", [])]
            required = sorted(each["name"] for each in given if each.get("required"))
            yield f"{name} needs {', '.join(required) or 'nothing'}"
            yield from (f"{name} takes {each['in']} {each['name']}" for each in given)
            yield from (f"{name} answers {status}" for status in operation["responses"])


def _protocol() -> Iterator[str]:
    """Yield the fields that the host reads from an application."""
    for name in _FROM_APPLICATIONS:
        fields = msgspec.structs.fields(found("parti_host", name))
        required = sorted(field.encode_name for field in fields if field.required)
        yield f"host protocol {name} needs {', '.join(required) or 'nothing'}"
        yield from (f"host protocol {name}.{field.encode_name}" for field in fields)
