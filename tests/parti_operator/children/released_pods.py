"""What parti 0.1 makes of PartiClusters that name the sidecar's image: pods and settings.

`python -m tests.parti_operator.children.released_pods` has the released operator write the file
anew. There is no reason to, but for another sample: what it holds never changes.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from parti_operator.kube.api import Object
from tests.parti_operator.defaults import particluster
from tests.parti_operator.samples import FULL
from tests.released.programs import released

FILE = Path(__file__).parent / "golden" / "released-0.1.yaml"
IMAGE = "example/parti-sidecar:pinned"
PINNED: Mapping[str, Mapping[str, Any]] = {
    "minimal": {"sidecar": {"image": IMAGE}},
    "full": FULL,
    "ephemeral": {"sidecar": {"image": IMAGE}, "storage": {"ephemeral": True}},
    "a part of the resources": {
        "sidecar": {"image": IMAGE, "resources": {"requests": {"cpu": "1"}}}
    },
}
_PROGRAM = """
import json, sys
from parti_operator.children import children
from parti_operator.spec import parse
made = {}
for name, resource in json.load(sys.stdin).items():
    config_map, *_, pods = children(parse(resource, "unused"), replicas=3)
    made[name] = {"data": config_map["data"], "template": pods["spec"]["template"]}
json.dump(made, sys.stdout)
"""


def resources() -> dict[str, Object]:
    """The PartiClusters, by the names of the samples."""
    return {name: particluster(**spec) for name, spec in PINNED.items()}


def made_by_released() -> dict[str, Any]:
    """By the released operator itself, as it runs now."""
    command = [released().python, "-I", "-c", _PROGRAM]
    given = json.dumps(resources())
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=True)
    made: dict[str, Any] = json.loads(done.stdout)
    return made


def main() -> None:
    FILE.write_text(yaml.safe_dump(made_by_released(), sort_keys=False, width=100))


if __name__ == "__main__":
    main()
