"""A cluster without TLS starts with this operator and the last sidecar, and the other way round."""

import json
import subprocess

import pytest

from tests.parti_operator.defaults import particluster
from tests.released.programs import TODAY, released

pytestmark = pytest.mark.external
# Prints the settings file, and the variables of a member's and of a sender's sidecar.
RENDER = """
import json, sys
from parti_operator.children import config_text, pod_template
from parti_operator.injection.patch import Target, sender_patch
from parti_operator.spec import parse
cluster = parse(json.load(sys.stdin), "image")
pod = {"metadata": {"annotations": {}}, "spec": {"containers": [{"name": "web"}]}}
patch = sender_patch(pod, Target(cluster=cluster, image="image", tls_secret="", ipv6=False))
[sender] = next(each["value"] for each in patch if each["path"] == "/spec/initContainers")
member = pod_template(cluster)["spec"]["initContainers"][0]
json.dump([config_text(cluster), member["env"], sender["env"]], sys.stdout)
"""


def run(*command, **options):
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=60, check=False, **options
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("is_rollback", [False, True])
def test_the_sidecar_accepts_the_other_releases_settings(is_rollback, tmp_path):
    operator, sidecar = (released(), TODAY) if is_rollback else (TODAY, released())
    # A rollback restores the CRD too, and the API server then adds its defaults.
    timeouts = {"workerGrace": "5s"} if is_rollback else {}
    resource = json.dumps(particluster(tls={"enabled": False}, timeouts=timeouts))
    text, *pods = json.loads(run(operator.python, "-I", "-c", RENDER, input=resource))
    (file := tmp_path / "sidecar.yaml").write_text(text)
    for rows in pods:
        given = {row["name"]: row.get("value", "a") for row in rows}
        given["PARTI_ADVERTISE_ADDRESS"] = "a.example:5101"
        if "PARTI_CONFIG" in given:
            given["PARTI_CONFIG"] = str(file)
        assert "peer_address: 0.0.0.0:5101" in run(*sidecar.sidecar, "--print-config", env=given)
