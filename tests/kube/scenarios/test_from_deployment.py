"""The commands of docs/from-a-deployment.md convert a running Deployment, and then operate it."""

from __future__ import annotations

import re

import pytest
import yaml

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT, outcomes, plain_pod, start_client
from tests.kube.scenarios.console import Pasted, commands, section
from tests.kube.scenarios.objects import NAME, container
from tests.kube.scenarios.test_manual import paste
from tests.manual.pages import DOCS, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1500)]
PAGE = DOCS / "from-a-deployment.md"
TEXT = PAGE.read_text(encoding="utf-8")
UNROUTED = "<HTTPError 421: 'Misdirected Request'>"  # the server's answer without a gateway


@pytest.fixture(scope="module")
def shell(harness, tmp_path_factory):
    """Run a command beside the page's manifests, which get the test's server as their image."""
    folder = tmp_path_factory.mktemp("page")
    server = container("app", harness.images.app, "tests.kube.app.cart_server")
    for code in blocks(PAGE, "yaml"):
        workload, *others = yaml.safe_load_all(code)
        pod = workload["spec"]["template"]["spec"]
        pod["containers"][0] |= {**server, "env": [{"name": "PORT", "value": "8080"}]}
        pod["securityContext"] = plain_pod("any", "")["spec"]["securityContext"]
        workload["spec"] |= PATIENT if workload["kind"] == "PartiCluster" else {}
        (folder / code.split()[1]).write_text(yaml.safe_dump_all([workload, *others]))

    def run(command):
        command = command.replace("IMAGE", harness.images.app_next)
        line = Pasted(f"{command} -n {harness.kubectl.namespace}", ())
        return paste(line, harness.kubectl, folder, 2 * DEADLINE_S)

    return run


def test_the_service_keeps_its_address_and_leads_to_the_gateway(harness, shell, record_property):
    kubectl = harness.kubectl
    shell("kubectl apply -f deployment.yaml")
    shell(f"kubectl rollout status deployment/{NAME}")
    url = f"http://{kubectl.json('service', NAME)['spec']['clusterIP']}"
    start_client(kubectl, plain_pod("shopper", harness.images.app, "tests.kube.app.shopper", url))
    before = outcomes(kubectl, "shopper")
    *switch, removal = commands(TEXT)
    for pasted in switch:
        shell(pasted.command)
    harness.wait("routed requests", lambda: outcomes(kubectl, "shopper")["ok"] > 100)
    during = outcomes(kubectl, "shopper")
    record_property("outcomes", dict(during - before))
    assert set(during - before) == {UNROUTED, "ok"}
    shell(removal.command)
    harness.wait("more requests", lambda: outcomes(kubectl, "shopper")["ok"] > during["ok"] + 100)
    assert set(outcomes(kubectl, "shopper") - during) == {"ok"}
    assert "bypasses" not in str(harness.status())


def test_the_equivalents_do_what_the_table_says(harness, shell):
    rows = re.findall(
        r"^\| (.+?) \|.*?`(kubectl .+?)`", section(TEXT, "Everyday commands"), re.MULTILINE
    )
    table = {task.strip("`"): command for task, command in rows}
    assert table.pop("A restart after a changed Secret") == table["rollout restart"]
    wait, images = table.pop("rollout status"), harness.images
    for task, image in (
        ("set image", images.app_next),
        ("rollout undo", images.app),
        ("rollout restart", images.app),
    ):
        before = harness.processes()
        shell(table.pop(task))
        shell(wait)
        assert not before & harness.processes()
        assert [pod["spec"]["containers"][0]["image"] for pod in harness.pods()] == [image] * 3
    harness.kubectl.exec(f"{NAME}-1", "sh", "-c", "echo apple >/proc/1/fd/1", container="app")
    logs = table.pop("logs")
    harness.wait("the line", lambda: f"{NAME}-1/app] apple" in shell(logs))
    assert not table
