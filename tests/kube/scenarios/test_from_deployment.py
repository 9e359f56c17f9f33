"""The commands of docs/build/from-a-deployment.md convert a running Deployment and operate it."""

import re

import pytest
import yaml

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    outcomes,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.console import Pasted, commands, section
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.objects import NAME
from tests.kube.testbed import buildah, layout
from tests.manual.pages import DOCS, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1500)]
PAGE = DOCS / "build/from-a-deployment.md"
TEXT = PAGE.read_text(encoding="utf-8")
IMAGE = "localhost/parti/root:test"
ENFORCED = "pod-security.kubernetes.io/enforce"
PATHS = ("/", "/products?page=2", "/static/app.js", "/ready", "/carts", "/carts/", "/carts/7/items")
UNROUTED = "<HTTPError 421: 'Misdirected Request'>"  # the server's answer without a gateway


@pytest.fixture(scope="module")
def folder(cluster, harness, tmp_path_factory):
    """A folder with the page's Deployment, whose image is the test's server running as root."""
    buildah.build(
        layout.REPOSITORY, "", IMAGE, layout.REPOSITORY / "tests/kube/app/root.Dockerfile"
    )
    cluster.nodes().load_built((IMAGE,))
    cluster.kubectl("label", "namespace", harness.kubectl.namespace, f"{ENFORCED}-")
    deployment, service = yaml.safe_load_all(blocks(PAGE, "yaml")[0])
    [server] = deployment["spec"]["template"]["spec"]["containers"]
    server |= {"image": IMAGE, "args": ["tests.kube.app.cart_server"]}
    server["env"] = [{"name": "PORT", "value": "8080"}]
    found = tmp_path_factory.mktemp("page")
    (found / "deployment.yaml").write_text(yaml.safe_dump_all([deployment, service]))
    return found


@pytest.fixture(scope="module")
def shell(harness, folder):
    """Run a command in that folder."""

    def run(command):
        command = command.replace("IMAGE", harness.images.app_next)
        line = Pasted(f"{command} -n {harness.kubectl.namespace}", ())
        return paste(line, harness.kubectl, folder, 2 * DEADLINE_S)

    return run


def test_a_root_server_answers_all_paths_while_its_service_is_switched(
    harness, folder, shell, record_property
):
    kubectl, image = harness.kubectl, harness.images.app
    shell("kubectl apply -f deployment.yaml")
    shell(f"kubectl rollout status deployment/{NAME}")
    former = kubectl.json("service", NAME)["spec"]
    url = f"http://{former['clusterIP']}"
    start_client(kubectl, plain_pod("shopper", image, "tests.kube.app.shopper", url))
    # A node's proxy may still refuse connections after the rollout has finished.
    harness.wait("the Service", lambda: outcomes(kubectl, "shopper")[UNROUTED] > 20)
    start_client(kubectl, plain_pod("visitor", image, "tests.kube.app.shopper", url, *PATHS))
    before = outcomes(kubectl, "shopper")
    conversion, *start, switch, removal = (pasted.command for pasted in commands(TEXT))
    printed = shell(conversion)
    assert "warning" not in printed
    converted = yaml.safe_load((folder / "orders.yaml").read_text())
    converted["spec"] |= PATIENT
    (folder / "orders.yaml").write_text(yaml.safe_dump(converted))
    for command in start:
        shell(command)
    assert set(outcomes(kubectl, "shopper") - before) == {UNROUTED}
    assert kubectl.exec(f"{NAME}-0", "id", "-u", container="app").strip() == "0"
    forth, back = (line for line in printed.splitlines() if "--patch" in line)
    shell(forth)
    harness.wait("routed requests", lambda: outcomes(kubectl, "shopper")["ok"] > 100)
    shell(back)
    assert kubectl.json("service", NAME)["spec"] == former
    unrouted = outcomes(kubectl, "shopper")[UNROUTED]
    harness.wait("the old pods", lambda: outcomes(kubectl, "shopper")[UNROUTED] > unrouted + 100)
    routed = outcomes(kubectl, "shopper")["ok"]
    shell(switch)
    harness.wait("routed requests", lambda: outcomes(kubectl, "shopper")["ok"] > routed + 100)
    during = outcomes(kubectl, "shopper")
    record_property("outcomes", dict(during - before))
    assert set(during - before) == {UNROUTED, "ok"}
    shell(removal)
    harness.wait("more requests", lambda: outcomes(kubectl, "shopper")["ok"] > during["ok"] + 100)
    assert set(outcomes(kubectl, "shopper") - during) == {"ok"}
    record_property("visits", assert_all_succeed(kubectl, "visitor"))
    assert "bypasses" not in str(harness.status())


def test_the_equivalents_do_what_the_table_says(harness, shell):
    rows = re.findall(
        r"^\| (.+?) \|.*?`(kubectl .+?)`", section(TEXT, "Everyday commands"), re.MULTILINE
    )
    table = {task.strip("`"): command for task, command in rows}
    wait, images = table.pop("rollout status"), harness.images
    for task, image in (
        ("set image", images.app_next),
        ("rollout undo", IMAGE),
        ("rollout restart", IMAGE),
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
