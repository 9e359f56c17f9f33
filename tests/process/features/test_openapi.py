"""The OpenAPI description against the routes and answers of a real sidecar."""

import asyncio
import json
import subprocess
from unittest.mock import Mock

import pytest

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_api.openapi import description
from parti_sidecar.process.sidecar import Sidecar
from tests.process.harness import running_cluster
from tests.programs import program

CHECKS = [
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
]
# Routes that the server matches by prefix, and the paths that describe them.
DESCRIBED_AS = {"/v1/kv/": "/v1/kv", "/v1/entities/": "/v1/entities/{kind}/{method}"}


async def test_the_description_has_exactly_the_routes_of_the_api(tmp_path):
    served = Sidecar(SidecarConfig(data_dir=tmp_path), Mock(), Mock(), Mock())._http._routes
    real = {
        (DESCRIBED_AS.get(path, path), method.lower())
        for path, methods in served.items()
        for method in methods
    }
    paths = json.loads(description())["paths"]
    described = {(path, key) for path in paths for key in paths[path] if key != "parameters"}
    assert described <= real
    assert {each for each in real if each[0].startswith("/v1/")} <= described


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(400)
async def test_generated_requests_get_only_described_answers(tmp_path):
    command = [program("schemathesis"), "run", "--seed=1", "--max-examples=15", "--no-color"]
    command += ["--exclude-tag=endless", "--phases=examples,fuzzing", "--request-timeout=60"]
    command += ["--suppress-health-check=all", f"--checks={','.join(CHECKS)}"]
    async with running_cluster(tmp_path, 1) as harness:
        command.append(f"http://{harness.cluster.addresses('m1').http}/openapi.json")
        done = await asyncio.to_thread(
            subprocess.run, command, cwd=tmp_path, capture_output=True, text=True, timeout=300
        )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Tested: 0" not in done.stdout
