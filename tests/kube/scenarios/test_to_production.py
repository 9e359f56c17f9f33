"""The pages deploy.md, production.md and backups.md, followed in the folder of the cart.

Every file is saved and every command is run as written, with these substitutions:

- The registry has the name under which the testbed holds parti's images. So `make images` is left
  out, which test_pushed_images.py runs. `docker build` uses the testbed's buildah, and
  `docker push` loads the image on the nodes.
- The images of Python and PostgreSQL are stand-ins with Debian's programs.
- The port-forward takes a free local port.
- db.example.com is a PostgreSQL on this machine, without TLS, and the bucket is in SeaweedFS.
- Of the Prometheus operator, only two CRDs without schemas are installed.
- The new version of the cart also changes its sidecars and its Service.

The upgrade of parti is to the same version; test_upgrade.py changes the version.
"""

import shutil
from dataclasses import replace

import pytest
import yaml

from tests.kube.app.counting_shopper import CARTS
from tests.kube.scenarios.bucket import endpoint  # noqa: F401 - a fixture
from tests.kube.scenarios.clients import DEADLINE_S, outcomes, plain_pod, start_client
from tests.kube.scenarios.console import Pasted, commands, difference, section
from tests.kube.scenarios.counters import PASSWORD
from tests.kube.scenarios.manual_steps import bare, paste  # noqa: F401 - a fixture
from tests.kube.scenarios.objects import FOLDER, notes_claim
from tests.kube.scratch import contents
from tests.kube.testbed import buildah, layout
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import wait_for
from tests.manual.pages import DOCS, blocks, fenced, written
from tests.programs import program
from tests.support.s3 import s3_variables

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1200)]
DEPLOY, PRODUCTION = (written(DOCS / "start" / name) for name in ("deploy.md", "production.md"))
BACKUPS = DOCS / "run/backups.md"
POSTGRES = "docker.io/library/postgres:15"
MONITORING = {"PodMonitor": "podmonitors", "PrometheusRule": "prometheusrules"}
EXAMPLE_IMAGE = "localhost/parti/cart:test"
FURTHER_CHANGES = """
  sidecar: {resources: {requests: {cpu: 0.05}}}
  service: {labels: {team: shop}, ipFamilyPolicy: PreferDualStack}
"""


class Reader:
    """A user with a folder beside a clone of parti, and a kubeconfig of their own."""

    def __init__(self, testbed, kubectl, home):
        self.testbed, self.folder = testbed, home / "cart"
        self.folder.mkdir()
        (home / "parti").symlink_to(layout.REPOSITORY)
        own = shutil.copy(kubectl.kubeconfig, home / "kubeconfig")
        self.kubectl = replace(kubectl, kubeconfig=own, namespace="")
        self.substitutes = {"registry.example.com/shop": "ghcr.io/parti-dev"}
        self._forwarded = ("", 0)

    def save(self, text):
        """Save the blocks whose first line names a file."""
        for _, code in fenced(text):
            if code.startswith("# "):
                (self.folder / code[2:].partition("\n")[0]).write_text(code)

    def follow(self, text):
        for documented, substitute in self.substitutes.items():
            text = text.replace(documented, substitute)
        self.save(text)
        for pasted in commands(text):
            assert not difference(pasted, self._run(pasted))

    def _run(self, pasted):
        match pasted.command.split():
            case ["make", "-C", "../parti", "images", _]:
                pass
            case ["docker", "build", "-t", image, "."]:
                buildah.build(self.folder, "", image)
            case ["docker", "push", image]:
                self.testbed.load_built((image,))
            case ["kubectl", "port-forward", target, port]:
                self._forwarded = (target, int(port))
            case ["curl", *_]:
                with self.kubectl.port_forward(*self._forwarded) as port:
                    command = pasted.command.replace(f":{self._forwarded[1]}/", f":{port}/")
                    return paste(replace(pasted, command=command), self.kubectl, self.folder)
            case _:
                return paste(pasted, self.kubectl, self.folder, DEADLINE_S)
        return ""

    def cart(self):
        return self.kubectl.json("particluster", "cart")

    def pods(self):
        return self.kubectl.items("pods", "--selector=parti.dev/cluster=cart")

    def uids(self):
        return {pod["metadata"]["uid"] for pod in self.pods()}


@pytest.fixture
def reader(cluster, bare, tmp_path, request):  # noqa: F811
    """A reader who has saved the cart, installed the operator and built the image."""
    program("curl")
    failed = request.session.testsfailed
    found = Reader(cluster.nodes(), bare, tmp_path)
    try:
        found.save(written(DOCS / "build/entities/index.md"))
        found.follow(DEPLOY.partition("## Start a database")[0])
        yield found
        if request.session.testsfailed > failed:
            print(contents(found.kubectl))  # noqa: T201
    finally:
        bare("delete", "namespace", "trial", "shop", "--ignore-not-found", deadline_s=DEADLINE_S)


@pytest.fixture
def prometheus_crds(kubectl):
    group = "monitoring.coreos.com"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind, plural in MONITORING.items():
        spec = {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        kubectl.apply({**header, "metadata": {"name": f"{plural}.{group}"}, "spec": spec})
    yield
    kubectl("delete", "crd", *(f"{plural}.{group}" for plural in MONITORING.values()))


def assert_that_a_wrong_password_stops_an_update(reader):
    """The worker has no readiness probe, so the update must stop because of its own report."""
    before = reader.uids()
    resource = yaml.safe_load((reader.folder / "cart.yaml").read_text())
    worker = resource["spec"]["template"]["spec"]["containers"][0]
    assert "readinessProbe" not in worker
    worker["env"] = [{"name": "STORE", "value": "postgresql://postgres:wrong@postgres/postgres"}]
    reader.kubectl.apply(resource)
    wait_for(
        lambda: condition(reader.cart(), "Stalled") == "True",
        DEADLINE_S,
        "the update to stop",
        poll_s=1,
        seen=lambda: str(reader.cart()["status"]),
    )
    assert "password authentication failed" in reader.kubectl("describe", "particluster", "cart")
    assert len(before & reader.uids()) == 2


def test_the_cart_is_deployed_and_released_without_a_failed_request(reader, images):
    dockerfile = layout.REPOSITORY / "tests/kube/app/postgres.Dockerfile"
    buildah.build(dockerfile.parent, "", POSTGRES, dockerfile)
    reader.testbed.load_built((POSTGRES,))
    reader.follow(section(DEPLOY, "Start a database") + section(DEPLOY, "Run the cart"))
    service = reader.kubectl.json("service", "cart")["spec"]["clusterIP"]
    shopper = plain_pod("shopper", images.app, "tests.kube.app.shopper", f"http://{service}:8000")
    shopper["spec"]["containers"][0]["env"] = [{"name": "PAUSE_S", "value": "0.1"}]
    start_client(reader.kubectl, shopper)
    first = outcomes(reader.kubectl, "shopper")["ok"]

    assert_that_a_wrong_password_stops_an_update(reader)
    before, manifest = reader.uids(), reader.folder / "cart.yaml"
    manifest.write_text(manifest.read_text() + FURTHER_CHANGES)
    reader.follow(section(DEPLOY, "Release a new version"))

    assert not before & reader.uids(), "the wait ended before the roll"
    tags = [pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in reader.pods()]
    assert tags == ["2"] * 3
    assert set(counted := outcomes(reader.kubectl, "shopper")) == {"ok"}, counted
    assert counted["ok"] > first + 100
    sidecar = reader.kubectl.json("pod", "cart-0")["spec"]["initContainers"][0]
    assert sidecar["resources"]["requests"]["cpu"] == "50m"
    service = reader.kubectl.json("service", "cart")
    assert service["metadata"]["labels"]["team"] == "shop"
    assert service["spec"]["ipFamilyPolicy"] == "PreferDualStack"
    reader.follow(section(DEPLOY, "Clean up"))


@pytest.fixture
def prerequisites(reader, database, prometheus_crds, request, monkeypatch):
    """What production.md asks for: an empty database, a bucket, and the files with their keys."""
    # This fixture removes the proxy variables, which the image's build may need, so it comes last.
    variables = s3_variables(request.getfixturevalue("endpoint"))
    (reader.folder / "bucket.env").write_text("".join(f"{k}={v}\n" for k, v in variables.items()))
    (reader.folder / "password.txt").write_text(f"{PASSWORD}\n")
    database.sql("DROP DATABASE IF EXISTS carts WITH (FORCE)")
    database.sql("DROP ROLE IF EXISTS cart")
    database.sql(f"CREATE ROLE cart LOGIN PASSWORD '{PASSWORD}'")
    database.sql("CREATE DATABASE carts OWNER cart")
    monkeypatch.setenv("PATH", str(program("postgres").resolve().parent), prepend=":")
    reader.substitutes |= {
        "@db.example.com/": f"@{layout.HUB_IP}/",
        "sslmode=verify-full&sslrootcert=system": "sslmode=disable",
        "db.example.com --username cart": f"127.0.0.1 --port {database.port} --username parti",
    }


def test_a_pod_that_alone_loses_the_database_fails_over_and_returns(reader, prerequisites, images):
    def requests():
        """Return the seconds and replies of each cart's requests."""
        found = [[] for _ in range(CARTS)]
        for line in reader.kubectl("logs", "shopper").splitlines():
            cart, seconds, reply = line.split(maxsplit=2)
            found[int(cart)].append((float(seconds), reply))
        return found

    def wait(what, holds):
        wait_for(holds, DEADLINE_S, what, poll_s=1, seen=lambda: str(reader.cart()["status"]))

    def all_carts_answer():
        counts = [len(each) + 1 for each in requests()]
        wait("all carts", lambda: all(len(x) > n for x, n in zip(requests(), counts, strict=True)))

    def share():
        members = reader.cart()["status"]["members"]
        return next(row["partitions"] for row in members if row["name"] == pod["metadata"]["name"])

    reader.follow(PRODUCTION.partition("## Upgrade")[0])
    url = f"http://{reader.kubectl.json('service', 'cart')['spec']['clusterIP']}:8000"
    shopper = plain_pod("shopper", images.app, "tests.kube.app.counting_shopper", url)
    start_client(reader.kubectl, shopper)
    pod, uids, even = reader.pods()[-1], reader.uids(), reader.cart()["spec"]["partitions"] // 3
    wait("an even share", lambda: share() >= even)
    all_carts_answer()

    rule = f"PREROUTING -t raw -s {pod['status']['podIP']} -p tcp --dport 5432 -j DROP".split()
    reader.testbed.exec(pod["spec"]["nodeName"], "iptables", "-I", *rule)
    try:
        all_carts_answer()
        wait("the pod to own nothing", lambda: share() == 0)
        wait("Degraded", lambda: condition(reader.cart(), "Degraded") == "True")
    finally:
        reader.testbed.exec(pod["spec"]["nodeName"], "iptables", "-D", *rule)
    wait("the pod's share", lambda: share() >= even)
    all_carts_answer()

    assert reader.uids() == uids
    carts = requests()
    times_s = [seconds for cart in carts for seconds, _ in cart]
    print(f"the longest of {len(times_s)} requests took {max(times_s)} s")  # noqa: T201
    for cart in carts:
        assert [reply for _, reply in cart] == [str(n + 1) for n in range(len(cart))]
    assert 3 < max(times_s) <= 10


def test_the_cart_runs_in_production_and_is_backed_up(reader, prerequisites):
    reader.follow(PRODUCTION)
    assert len({pod["spec"]["nodeName"] for pod in reader.pods()}) == 3
    assert (
        reader.kubectl.json("podmonitor", "cart")["metadata"]["labels"]["release"] == "prometheus"
    )

    [excerpt] = map(yaml.safe_load, blocks(BACKUPS, "yaml"))
    assert excerpt["spec"].items() <= reader.cart()["spec"].items()
    before = reader.uids()
    reader.follow(written(BACKUPS))
    assert reader.uids() == before
    wait_for(
        lambda: reader.cart()["status"].get("backup", {}).get("lastSuccessTime"),
        DEADLINE_S,
        "the time of the backup in the status",
    )


def example_cluster(image):
    """Return the example's manifest, with SQLite on a shared volume instead of PostgreSQL."""
    resource = yaml.safe_load((layout.REPOSITORY / "examples/cart/cluster.yaml").read_text())
    pod = resource["spec"]["template"]["spec"]
    worker, web = pod["containers"]
    worker["image"] = web["image"] = image
    worker["env"] = [{"name": "STORE", "value": f"sqlite:///{FOLDER}/carts.db"}]
    worker["volumeMounts"] = [{"name": "notes", "mountPath": FOLDER}]
    pod["volumes"] = [{"name": "notes", "persistentVolumeClaim": {"claimName": "notes"}}]
    return resource


@pytest.mark.usefixtures("installation")
def test_the_manifest_of_the_cart_example_rolls_without_a_failed_request(
    cluster, namespace, tmp_path
):
    def roll_out():
        namespace.apply(resource)
        wait = Pasted(f"kubectl parti wait cart --timeout=240s -n {namespace.namespace}", ())
        paste(wait, namespace, tmp_path, DEADLINE_S)
        pods = namespace.items("pods", "--selector=parti.dev/cluster=cart")
        return {pod["metadata"]["uid"] for pod in pods}

    testbed, dockerfile = cluster.nodes(), layout.REPOSITORY / "tests/kube/app/cart.Dockerfile"
    buildah.build(layout.REPOSITORY, "", EXAMPLE_IMAGE, dockerfile)
    testbed.load_built((EXAMPLE_IMAGE,))
    namespace.apply(notes_claim())
    resource = example_cluster(EXAMPLE_IMAGE)
    before = roll_out()
    url = f"http://{namespace.json('service', 'cart')['spec']['clusterIP']}:8000"
    start_client(namespace, plain_pod("shopper", EXAMPLE_IMAGE, "tests.kube.app.shopper", url))
    first = outcomes(namespace, "shopper")["ok"]

    resource["spec"] |= yaml.safe_load(FURTHER_CHANGES)
    after = roll_out()

    assert (len(after), after & before) == (3, set()), "the wait ended before the roll"
    assert set(counted := outcomes(namespace, "shopper")) == {"ok"}, counted
    assert counted["ok"] > first + 100
