"""Run the manual's health check for Argo CD."""

import subprocess

import yaml

from tests.charts import crd
from tests.programs import program

PATCH = crd.ROOT / "manifests" / "argocd" / "health.yaml"
# By default Argo CD gives a script no string library, so this one gets only `ipairs`.
RUNNER = """
local check = assert(loadstring({script}))
local health = setfenv(check, {{obj = {resource}, ipairs = ipairs}})()
io.write(health.status, " ", health.message)
"""


def as_lua(value):
    if isinstance(value, dict):
        return "{" + ",".join(f"[{as_lua(k)}]={as_lua(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list):
        return "{" + ",".join(map(as_lua, value)) + "}"
    if isinstance(value, str):
        return '"' + "".join(f"\\{byte:03d}" for byte in value.encode()) + '"'
    return str(value).lower()


def health(generation, **resource):
    [(key, script)] = yaml.safe_load(PATCH.read_text(encoding="utf-8"))["data"].items()
    spec = crd.definition()["spec"]
    assert key == f"resource.customizations.health.{spec['group']}_{spec['names']['kind']}"
    resource["metadata"] = {"generation": generation}
    source = RUNNER.format(script=as_lua(script), resource=as_lua(resource))
    command = [program("lua5.1"), "-"]
    return subprocess.check_output(command, input=source, text=True, timeout=30)
