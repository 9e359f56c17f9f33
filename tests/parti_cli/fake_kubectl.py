"""Run the plugin with a kubectl whose answers a test sets."""

import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from parti_cli.kube.kubectl import PARTI_CLUSTERS
from parti_cli.plugin import plugin
from tests.parti_cli.fakes import FakeCluster, served

SELECTOR = "parti.dev/cluster=orders"
CLUSTER: dict[str, Any] = {
    "metadata": {"name": "orders", "namespace": "shop"},
    "spec": {"partitions": 64},
    "status": {
        "phase": "Ready",
        "ready": "1/2",
        "leader": "orders-0",
        "selector": SELECTOR,
        "operator": "parti-system/parti-operator",
        "partitions": {"total": 64, "owned": 60, "moving": 3, "unowned": 1},
        "backup": {"state": "Blocked", "message": "no CronJob"},
        "warnings": ["voters 5 of 2 replicas"],
        "conditions": [{"type": "Ready", "status": "False", "reason": "Why", "message": "so"}],
        "members": [
            {"name": "orders-0", "role": "Voter", "ready": True, "partitions": 60, "lag": 0},
            {"name": "orders-1", "role": "Learner", "ready": False, "partitions": 0, "lag": 7},
        ],
    },
}
FAKE = """#!{python}
import json, sys, time
from pathlib import Path

here = Path(__file__).parent
with (here / "calls").open("a") as calls:
    calls.write(json.dumps(sys.argv[1:]) + "\\n")
if (here / "sign-in").exists():
    print("Code QX-17? ", end="", file=sys.stderr, flush=True)
    while "QX-17" not in (here / "terminal").read_text():
        time.sleep(0.05)
    (here / "terminal").write_text("")
arguments = [each for each in sys.argv[1:] if not each.startswith("--")]
if arguments[0] == "port-forward":
    pod = arguments[1] if arguments[1].startswith("pod/") else arguments[2]
    if (here / "unreachable").exists() and (here / "unreachable").read_text() in pod:
        sys.exit("error: the pod is not there")
    print("Forwarding from 127.0.0.1:" + (here / "port").read_text() + " -> 5102", flush=True)
    time.sleep(60)
elif arguments[0] == "logs":
    print("log of", arguments[1], flush=True)
    if (here / "log").exists():
        sys.stdout.buffer.write((here / "log").read_bytes())
else:
    if arguments[1] == "secret":
        arguments[1] = arguments[2]
    if "app.kubernetes.io/name=parti-operator" in arguments:
        arguments[1] = "operators"
    name = arguments[1] + (".yaml" if "yaml" in arguments else ".json")
    answer = here / name
    if not answer.exists() and "--ignore-not-found" in sys.argv:
        sys.exit(0)
    if not answer.exists():
        sys.exit("Error from server (NotFound): " + arguments[1])
    print(answer.read_text())
"""


def pod(name: str, *, ready: bool) -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": "True" if ready else "False"}]
    statuses = [{"name": "app", "restartCount": 1}]
    return {
        "metadata": {"name": name},
        "status": {"conditions": conditions, "containerStatuses": statuses},
    }


class Kubectl:
    """A fake kubectl program in a folder, with its canned answers and recorded calls."""

    def __init__(self, folder: Path, address: str) -> None:
        self.folder = folder
        program = folder / "kubectl"
        program.write_text(FAKE.format(python=sys.executable))
        program.chmod(0o755)
        (folder / "port").write_text(address.rpartition(":")[2])
        self.answer(PARTI_CLUSTERS, CLUSTER)
        self.answer("pods", {"items": [pod("orders-0", ready=False), pod("orders-1", ready=True)]})

    def answer(self, name: str, document: object) -> None:
        (self.folder / f"{name}.json").write_text(json.dumps(document))

    @property
    def calls(self) -> list[list[str]]:
        return [json.loads(line) for line in (self.folder / "calls").read_text().splitlines()]


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


@pytest.fixture
def kubectl(
    tmp_path: Path, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Kubectl]:
    with served(cluster) as address:
        monkeypatch.setenv("PATH", str(tmp_path))
        yield Kubectl(tmp_path, address)


@pytest.fixture
def run(kubectl: Kubectl) -> Callable[..., Result]:
    return lambda *arguments: CliRunner().invoke(plugin, arguments)


Run = Callable[..., Result]
