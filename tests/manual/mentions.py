"""Checks that the files, targets and objects named in a command line exist in the project."""

import json
import pydoc
import re
import tomllib
from collections.abc import Callable, Iterator
from functools import cache

import yaml

from examples.twin import twin
from parti_operator import names
from tests.manual.pages import DOCS, ROOT, blocks, product_strings

_NAMES = {str(value) for name, value in vars(names).items() if name.isupper()}
_PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
_CART = "examples/cart/cluster.yaml"


def mentions(line: str) -> Iterator[str]:
    """For each name in the line: a complaint, or nothing if it exists."""
    for what, (pattern, exists) in _MENTIONS.items():
        for name in re.findall(pattern, line):
            yield "" if exists(name) else f"no {what} {name}"


@cache
def _text(files: str) -> str:
    return "".join(path.read_text(encoding="utf-8") for path in ROOT.glob(files))


def _in(files: str, pattern: str) -> Callable[[str], bool]:
    return lambda name: pattern.format(name) in _text(files)


def _is_pod(name: str) -> bool:
    """Return whether `name` is a pod of the example cluster in the PartiCluster reference."""
    cluster = yaml.safe_load(blocks(DOCS / "reference/particluster.md", "yaml")[0])
    return name in {
        f"{cluster['metadata']['name']}-{n}" for n in range(cluster["spec"]["replicas"])
    }


def _is_secret(name: str) -> bool:
    """Return whether the cart's manifest or that of the page on backups uses this Secret."""
    in_cart = f"secretKeyRef: {{name: {name}," in _text(_CART)
    return in_cart or f"secretName: {name}\n" in _text("docs/run/backups.md")


def _is_application(module: str) -> bool:
    """Return whether a module of the project, or a file of the manual's skeleton, has an `app`."""
    files = blocks(DOCS / "build/entities/service.md", "python")
    first_line = f"# {module.replace('.', '/')}.py\n"
    is_shown = any(code.startswith(first_line) and "\napp = " in code for code in files)
    return is_shown or pydoc.locate(f"{module}.app") is not None


def _is_call(name: str) -> bool:
    kind, _, method = name.partition(".")
    return hasattr(getattr(twin, kind, None), method)


def is_value(name: str) -> bool:
    schema = json.loads((ROOT / "charts/parti/values.schema.json").read_text())
    for part in name.split("."):
        schema = schema.get("properties", {}).get(part, {})
    return bool(schema)


_MENTIONS: dict[str, tuple[str, Callable[[str], bool]]] = {
    "file": (
        r" ((?:charts|manifests|examples|tools|tests)/[\w./-]+)",
        lambda name: (ROOT / name).exists(),
    ),
    "application": (r"uvicorn (\S+):app", _is_application),
    "name": (r"-m pydoc (\S+)", lambda name: pydoc.locate(name) is not None),
    "test": (r"::(test_\w+)", _in("tests/**/test_*.py", "def {}(")),
    "marker": (r"^pytest -m (\w+)", _in("pyproject.toml", '"{}: ')),
    "variable": (r"^(PARTI_\w+)=", _in("t[eo]*s/**/*.py", '"{}"')),
    "environment": (r"^\. (\S+)/bin/activate$", _in("Makefile", "VENV := {}\n")),
    "configured tool": (r"^pipx run (\S+)$", _in("pyproject.toml", "[tool.{}]")),
    "target": (r"^make ([a-z-]+)", _in("Makefile", "\n{}:")),
    "extra": (
        r"^(?:pip install|uv add) \S+\[(\w+)\]",
        _PROJECT["optional-dependencies"].__contains__,
    ),
    "release": (r"^helm (?:upgrade|rollback) (\S+)", _in("docs/run/kubernetes.md", "install {} ")),
    "stage": (r"--target (\S+)", _in("Dockerfile", " AS {}\n")),
    "build argument": (r"--build-arg (\w+)=", _in("Dockerfile", "\nARG {}=")),
    "file in the image": (r"^docker .* (/opt/\S+)", _in("Dockerfile", "{}")),
    "image": (r"(ghcr\.io/\S+/parti-)", _in("charts/parti/values.yaml", "{}sidecar")),
    "version": (r"ghcr\.io/\S+:(\d\S*)", lambda version: version == _PROJECT["version"]),
    "annotation or label": (r"(parti\.dev/[\w-]+)=", _NAMES.__contains__),
    "container": (r"^kubectl .* -c (parti\S*)", _NAMES.__contains__),
    "volume": (r" pvc (\S+)-orders-\d", _NAMES.__contains__),
    "port": (r"port-forward pod/\S+ (\d+)", _NAMES.__contains__),
    "CronJob": (r"--from=cronjob/(\S+)", lambda name: name == names.backup_job("orders")),
    "pod": (r"^kubectl (?:\w+ pod|logs|exec) (?!--selector )(\S+)", _is_pod),
    "resource": (r"^kubectl \w+ (parti\w+)", _in("manifests/crd.yaml", "singular: {}\n")),
    "CRD": (r"^kubectl \w+ crd (\S+)", _in("manifests/crd.yaml", "name: {}\n")),
    "condition": (r"--for=condition=(\w+)", lambda name: f"\n{name}\n" in product_strings()),
    "log line": (r"^grep (.+)", lambda text: text in product_strings()),
    "Secret": (r"create secret generic (\S+)", _is_secret),
    "key of the Secret": (r"--from-literal=(\w+)=", _in(_CART, ", key: {}}}")),
    "Service": (r"port-forward service/(\S+)", _in(_CART, "metadata:\n  name: {}\n")),
    "port of the Service": (r" service/\S+ (\d+)", _in(_CART, "containerPort: {}}}")),
    "database": (r"^rm (\S+)\*$", _in("examples/*/*.py", '"sqlite:///{}"')),
    "call": (r'"call": "([\w.]+)"', _is_call),
    "time for a device to go offline in": (
        r"^sleep (\d+)$",
        lambda s: int(s) > twin.SILENT_AFTER_S,
    ),
    "route": (r"^curl localhost:8000(/\w+/)", _in("examples/cart/web.py", '"{}')),
}
