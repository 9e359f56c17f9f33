"""`make images REGISTRY=...` of docs/run/kubernetes.md, with buildah and a registry on loopback."""

from __future__ import annotations

import json
import os
import shlex
import socket
import subprocess
import urllib.request

import pytest
import yaml

from parti_common.version import VERSION
from tests.kube.testbed import buildah, layout, programs
from tests.kube.testbed.commands import run, wait_for
from tests.programs import program

_MANIFESTS = "application/vnd.docker.distribution.manifest.v2+json"


def fetch(registry, path):
    request = urllib.request.Request(f"http://{registry}/v2/{path}", headers={"Accept": _MANIFESTS})
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(request, timeout=30) as response:
        return json.load(response)


@pytest.fixture
def registry(tmp_path):
    """The address of a registry without TLS, which serves a free port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": address}}
    (tmp_path / "registry.yaml").write_text(yaml.safe_dump(settings))
    command = [program("docker-registry"), "serve", tmp_path / "registry.yaml"]
    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as process,
    ):
        try:
            wait_for(lambda: "listening" in (tmp_path / "log").read_text(), 60, "the registry")
            yield address
        finally:
            process.kill()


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
