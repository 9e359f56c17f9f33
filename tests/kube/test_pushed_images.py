"""`make images REGISTRY=...` of docs/run/kubernetes.md, with buildah and a registry on loopback."""

import json
import os
import shlex
import urllib.request

import pytest

from parti_common.version import VERSION
from tests.kube.testbed import buildah, layout, programs
from tests.kube.testbed.commands import run
from tests.support.registry import running_registry

_MANIFESTS = "application/vnd.docker.distribution.manifest.v2+json"


def fetch(registry, path):
    request = urllib.request.Request(f"http://{registry}/v2/{path}", headers={"Accept": _MANIFESTS})
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(request, timeout=30) as response:
        return json.load(response)


@pytest.fixture
def registry(tmp_path):
    with running_registry(tmp_path) as address:
        yield address


@pytest.mark.usefixtures("images")  # their build leaves the base image and the layers in the store
@pytest.mark.timeout(900)
def test_the_chart_gets_the_pushed_images_from_the_printed_flags(registry, tmp_path):
    (tmp_path / "registries.conf").write_text(
        f'[[registry]]\nlocation="{registry}"\ninsecure=true\n'
    )
    environment = os.environ | {
        "ENGINE": shlex.join(buildah.command()),
        "BUILDAH_ISOLATION": "chroot",
        "BUILDAH_FORMAT": "docker",
        "CONTAINERS_REGISTRIES_CONF": str(tmp_path / "registries.conf"),
    }
    given = [f"REGISTRY={registry}/shop", f"BASE={buildah.BASE_IMAGE}", "COMPILE=0"]
    command = ["make", "--no-print-directory", "images", *given]
    flags = run(command, environment=environment, folder=layout.REPOSITORY, deadline_s=800)

    programs_of_images = {
        "sidecar": "parti-sidecar",
        "operator": "parti-operator",
        "example": "python",
    }
    for target, entry_point in programs_of_images.items():
        config = fetch(registry, f"shop/parti-{target}/manifests/{VERSION}")["config"]["digest"]
        image = fetch(registry, f"shop/parti-{target}/blobs/{config}")
        assert image["config"]["Entrypoint"][0] == entry_point
    chart = layout.REPOSITORY / "charts" / "parti"
    rendered = run([programs.programs_folder() / "helm", "template", chart, *flags.split()])
    for target in ("sidecar", "operator"):
        assert f"{registry}/shop/parti-{target}:{VERSION}" in rendered
    assert "ghcr.io" not in rendered
