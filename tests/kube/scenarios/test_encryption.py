"""By default, a PartiCluster's members encrypt their traffic and authenticate every caller.

One cluster stays under load while the tests check what unauthenticated clients and users can reach,
and rotate the CA. `test_upgrade.py` enables and disables TLS on a released cluster.
"""

import base64
import json
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from pathlib import Path

import pytest
import yaml

from parti_operator import names
from parti_operator.children import tls_secret_of_pod
from parti_operator.pki.authority import as_data
from parti_operator.pki.certificates import (
    CERTIFICATE_DAYS,
    RENEW_DAYS,
    KeyPair,
    authorities_of,
    ends,
    is_signed_by,
    issue,
)
from tests.kube.scenarios.encryption import STEPS_DEADLINE_S, encrypted, kill_operator, mode
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME, SIDECAR, WORKER
from tests.kube.testbed import programs

CA = "parti-operator-ca"
COMMAND_DEADLINE_S = 90.0

# Prints which ports of a pod answer a client without a certificate, with and without TLS.
PROBE_PORTS = """
import socket, ssl, sys
hello = b"PRI * HTTP/2.0\\r\\n\\r\\nSM\\r\\n\\r\\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
context = ssl.create_default_context()
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
context.set_alpn_protocols(["h2"])
for port in map(int, sys.argv[2:]):
    for way in ("plain", "tls"):
        try:
            with socket.create_connection((sys.argv[1], port), timeout=10) as connection:
                if way == "tls":
                    connection = context.wrap_socket(connection)
                connection.settimeout(10)
                connection.sendall(hello)
                answer = connection.recv(1)
        except (ConnectionError, ssl.SSLError):
            answer = b""
        print(port, way, "answers" if answer else "is silent")
"""
# Prints the HTTP statuses that another pod gets when it claims to be on localhost.
SCAN = """
import http.client, ssl, sys
scheme, address = sys.argv[1].split("://")
context = ssl.create_default_context()
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
for call in sys.argv[2:]:
    connection = http.client.HTTPConnection(address, timeout=30)
    if scheme == "https":
        connection = http.client.HTTPSConnection(address, timeout=30, context=context)
    connection.request(*call.split(), headers={"Host": "localhost"})
    print(connection.getresponse().status)
"""
OPEN_AT_OPERATOR = ("GET /healthz", "GET /readyz", "GET /metrics")
OPEN = (*OPEN_AT_OPERATOR, "GET /startupz", "GET /handlerz", "GET /wait-for-drain")
CLOSED = (
    *("GET /", "POST /v1/send?key=a", "GET /send?partition=0", "GET /get?key=a"),
    *("GET /set?key=a&value=b", "GET /v1/kv/a", "PUT /v1/kv/a", "DELETE /v1/kv/a"),
    *("POST /v1/send-many", "GET /live/events", "POST /live/order"),
)


@pytest.fixture(scope="module", autouse=True)
def _applied(harness: Harness) -> None:
    harness.apply()


@pytest.mark.timeout(300)
def test_members_are_encrypted_and_unauthenticated_clients_get_no_answer(harness: Harness) -> None:
    harness.wait_whole()
    harness.wait("encryption", lambda: encrypted(harness) == ("True", "Encrypted"))
    assert_closed(harness)


def assert_closed(harness: Harness) -> None:
    assert mode(harness) == "require"
    address = harness.pod(f"{NAME}-1")["status"]["podIP"]
    ports = ("5100", "5101", "5102")
    ask = ("python", "-c", PROBE_PORTS, address, *ports)
    output = harness.kubectl.exec(f"{NAME}-0", *ask, container=WORKER, deadline_s=90)
    expected = [f"{port} {way} is silent" for port in ports for way in ("plain", "tls")]
    assert output.splitlines() == expected
    answered = scan(harness, f"http://{address}:5103", *OPEN, *CLOSED)
    assert answered == dict.fromkeys(OPEN, "200") | dict.fromkeys(CLOSED, "403")
    fetch = f"import urllib.request as u; print(u.urlopen('http://{address}:5103/metrics').read())"
    metrics = harness.kubectl.exec(f"{NAME}-0", "python", "-c", fetch, container=WORKER)
    assert "parti_tls_plain_connections 0.0" in metrics


def test_the_operator_answers_probes_metrics_and_reviews_only(
    harness: Harness, installation: Installation
) -> None:
    harness.wait_whole()
    installation.wait_ready()
    address = installation.pod(installation.leader())["status"]["podIP"]
    calls = (*OPEN_AT_OPERATOR, *CLOSED, "POST /inject")
    unknown = dict.fromkeys(calls, "404")
    answered = scan(harness, f"http://{address}:8080", *calls)
    assert answered == unknown | dict.fromkeys(OPEN_AT_OPERATOR, "200")
    assert scan(harness, f"https://{address}:8443", *calls) == unknown | {"POST /inject": "400"}


def scan(harness: Harness, url: str, *calls: str) -> dict[str, str]:
    """Return the HTTP status of each call, made from a container without a certificate."""
    output = harness.kubectl.exec(f"{NAME}-0", "python", "-c", SCAN, url, *calls, container=WORKER)
    return dict(zip(calls, output.split(), strict=True))


@pytest.mark.timeout(300)
def test_users_get_access_by_their_kubernetes_permissions(harness: Harness, tmp_path: Path) -> None:
    kubectl = harness.kubectl
    forward = {"apiGroups": [""], "resources": ["pods/portforward"], "verbs": ["create"]}
    secret = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}
    roles = {
        "forwards": [forward],
        "forwards-and-has-it": [forward, {**secret, "resourceNames": [f"{NAME}-admin"]}],
    }
    kubectl.apply(
        *(
            {
                "apiVersion": "rbac.authorization.k8s.io/v1",
                "kind": "Role",
                "metadata": {"name": name},
                "rules": rules,
            }
            for name, rules in roles.items()
        )
    )

    def asks(who: str, *given: str, command: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
        kubectl("create", "serviceaccount", who)
        account = f"--serviceaccount={kubectl.namespace}:{who}"
        for number, role in enumerate(given):
            kubectl("create", "rolebinding", f"{who}-{number}", f"--{role}", account)
        return _parti(harness, tmp_path / who, kubectl("create", "token", who).strip(), command)

    read, change = ("members", NAME), ("cordon", NAME, f"{NAME}-1")
    assert f"{NAME}-1" in asks("editor", "clusterrole=edit", command=read).stdout
    viewer = asks("viewer", "clusterrole=view", command=read)
    assert viewer.returncode != 0
    assert "forward" in viewer.stderr
    barred = asks("barred", "clusterrole=view", "role=forwards", command=read)
    assert barred.returncode != 0
    assert "certificate" in barred.stderr
    holder = asks("holder", "clusterrole=view", "role=forwards-and-has-it", command=change)
    assert holder.returncode == 0, holder.stderr
    undone = asks("other", "clusterrole=edit", command=("uncordon", *change[1:]))
    assert undone.returncode == 0, undone.stderr


def _parti(
    harness: Harness, kubeconfig: Path, token: str, command: tuple[str, ...]
) -> subprocess.CompletedProcess[str]:
    """Run `kubectl parti` as the user with this token."""
    config = yaml.safe_load(harness.kubectl.kubeconfig.read_text(encoding="utf-8"))
    config["users"] = [{"name": each["name"], "user": {"token": token}} for each in config["users"]]
    kubeconfig.write_text(json.dumps(config), encoding="utf-8")
    paths = (Path(sys.executable).parent, programs.programs_folder(), os.environ["PATH"])
    return subprocess.run(
        ["kubectl", "parti", *command, f"--namespace={harness.kubectl.namespace}"],
        env={
            **os.environ,
            "KUBECONFIG": str(kubeconfig),
            "PATH": os.pathsep.join(map(str, paths)),
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_DEADLINE_S,
        check=False,
    )


def file_of(harness: Harness, name: str) -> bytes:
    """Return a file from the members' Secret."""
    data = harness.child("api/v1", "secrets", f"{NAME}-parti-tls")
    assert data is not None
    return base64.b64decode(data["data"][name])


@pytest.mark.slow_on_kube
@pytest.mark.timeout(900)
def test_a_renewal_missed_while_the_operator_was_down_is_caught_up(
    harness: Harness, installation: Installation
) -> None:
    """The nodes share this machine's clock, so the certificate is backdated instead."""
    harness.wait_whole()
    processes = harness.processes()
    with harness.scenario("no operator, renewal a day overdue, then made up", graceful=True):
        installation.kubectl("delete", "deployment", "parti-operator", "--cascade=foreground")
        try:
            overdue = age_certificate(harness, installation, CERTIFICATE_DAYS - RENEW_DAYS + 1)
            harness.wait(
                "members to have it", lambda: have_read(harness, "tls.crt"), STEPS_DEADLINE_S
            )
            assert file_of(harness, "tls.crt") == overdue
        finally:
            installation.install()
        harness.wait("the renewal", lambda: ends(file_of(harness, "tls.crt")) > ends(overdue))
        harness.wait("members to have it", lambda: have_read(harness, "tls.crt"), STEPS_DEADLINE_S)
    assert harness.processes() == processes


def age_certificate(harness: Harness, installation: Installation, days: int) -> bytes:
    """Replace the members' certificate with one issued `days` ago, and return it."""
    data = json.loads(installation.kubectl("get", "secret", CA, "--output=json"))["data"]
    ca = KeyPair(base64.b64decode(data["tls.crt"]), base64.b64decode(data["tls.key"]))
    host = names.peers_host(NAME, harness.kubectl.namespace)
    then = datetime.now(UTC) - timedelta(days=days)
    made = issue(ca, then, dns=[host], uris=[f"parti://{host}/member"])
    patch = {"data": as_data({"tls.crt": made.certificate, "tls.key": made.key})}
    harness.kubectl("patch", "secret", f"{NAME}-parti-tls", f"--patch={json.dumps(patch)}")
    return made.certificate


def ask_for_another_ca(harness: Harness, installation: Installation) -> None:
    """Request a CA rotation and wait until both CAs are trusted.

    The operator is killed because a new leader checks at once, instead of within ten minutes.
    """
    installation.kubectl("annotate", "secret", CA, f"{names.RENEW_CA_ANNOTATION}=true")
    kill_operator(harness, installation)
    harness.wait("both to be trusted", lambda: len(authorities_of(file_of(harness, "ca.crt"))) == 2)


def wait_one_ca(harness: Harness) -> None:
    harness.wait(
        "the former CA to go",
        lambda: len(authorities_of(file_of(harness, "ca.crt"))) == 1,
        STEPS_DEADLINE_S,
    )


@pytest.mark.slow_on_kube
@pytest.mark.timeout(900)
def test_a_ca_rotation_replaces_no_pod(harness: Harness, installation: Installation) -> None:
    first, processes = file_of(harness, "ca.crt"), harness.processes()
    with harness.scenario("another CA, the leading operator killed in each step", graceful=True):
        ask_for_another_ca(harness, installation)
        kill_operator(harness, installation)
        harness.wait(
            "the new one to sign",
            lambda: not is_signed_by(file_of(harness, "tls.crt"), first),
            STEPS_DEADLINE_S,
        )
        kill_operator(harness, installation)
        wait_one_ca(harness)
    assert file_of(harness, "ca.crt") != first
    assert harness.processes() == processes


@pytest.mark.slow_on_kube
@pytest.mark.timeout(900)
def test_a_ca_rotation_waits_for_a_node_that_is_cut_off(
    harness: Harness, installation: Installation
) -> None:
    """Messages in transit to that node may fail, as in any network cut."""
    installation.install()  # often-killed containers restart with a long backoff
    first = file_of(harness, "ca.crt")
    with_members = {pod["spec"]["nodeName"] for pod in harness.pods()}
    with_operators = {pod["spec"]["nodeName"] for pod in installation.pods()}
    node = harness.cluster.nodes().node(min(with_members - with_operators))
    with harness.scenario("another CA, a node cut off meanwhile", graceful=False):
        node.cut()
        try:
            ask_for_another_ca(harness, installation)
            harness.wait(
                "the others to trust both", lambda: have_read(harness, "ca.crt", but=node.name)
            )
            assert is_signed_by(file_of(harness, "tls.crt"), first)
        finally:
            node.heal()
        wait_one_ca(harness)
    assert not is_signed_by(file_of(harness, "tls.crt"), first)


@pytest.mark.slow_on_kube
@pytest.mark.timeout(600)
def test_a_pinned_image_stays_encrypted(harness: Harness) -> None:
    """The image is the default one, so another log level makes the pods roll."""
    harness.wait_whole()
    harness.wait("encryption", lambda: encrypted(harness) == ("True", "Encrypted"))
    before = {pod["metadata"]["uid"] for pod in harness.pods()}

    def is_rolled() -> bool:
        pods = harness.pods()
        assert mode(harness) == "require"
        assert all(map(tls_secret_of_pod, pods))
        return len(pods) == len(before) and before.isdisjoint(x["metadata"]["uid"] for x in pods)

    with harness.scenario("the sidecar's image is pinned", graceful=True):
        harness.change(sidecar={"image": harness.images.sidecar, "logLevel": "warning"})
        harness.wait("the roll", is_rolled, STEPS_DEADLINE_S)
    harness.wait("the condition", lambda: encrypted(harness) == ("True", "Encrypted"))
    assert_closed(harness)


def have_read(harness: Harness, file: str, *, but: str = "") -> bool:
    """Return whether all members, except those on node `but`, have loaded this Secret file."""
    digest = sha256(file_of(harness, file)).hexdigest()
    pods = [pod["metadata"]["name"] for pod in harness.pods() if pod["spec"]["nodeName"] != but]
    ask = ("parti", "stats", "--output=json")
    return all(digest in harness.kubectl.exec(pod, *ask, container=SIDECAR) for pod in pods)
