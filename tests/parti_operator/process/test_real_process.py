"""The memory and the exit codes of the operator's process, with its real client and watches."""

import asyncio
import signal
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from parti_cli.dev.launching import import_path_environment
from parti_operator.main import EXIT_FAILED
from tests.parti_operator.http_kube import HttpKube
from tests.process.limits.memory import peak_bytes
from tests.released.programs import TODAY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(200)]

WAIT_S = 90


@asynccontextmanager
async def leading_operator(kube, folder, *flags):
    environment = import_path_environment() | {"KUBECONFIG": str(folder / "kubeconfig")}
    command = [*TODAY.operator, "--read-nodes=true", "--http-address=127.0.0.1:0", *flags]
    async with kube.serving(folder / "kubeconfig"):
        with subprocess.Popen(command, env=environment) as operator:  # noqa: ASYNC220
            try:
                await eventually(
                    lambda: kube.writes and "nodes" in kube.watched, "it leads", WAIT_S
                )
                yield operator
            finally:
                operator.kill()


async def exit_code(operator):
    await eventually(lambda: operator.poll() is not None, "the operator exits", WAIT_S)
    return operator.returncode


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_5000_nodes_fit_into_200_mib_also_during_a_resync(tmp_path):
    kube = HttpKube(nodes=5_000)
    async with leading_operator(kube, tmp_path, "--resync-seconds=10") as operator:
        # The start and the watch each list once.
        await eventually(lambda: kube.node_listings >= 3, "a resync", WAIT_S)
        writes = kube.writes
        await eventually(lambda: kube.writes > writes, "it renews its Lease", WAIT_S)
        assert peak_bytes(operator.pid) >> 20 < 200
        operator.send_signal(signal.SIGTERM)
        assert await exit_code(operator) == 0


async def test_the_operator_fails_when_a_401_has_ended_its_watches(tmp_path, capfd):
    kube = HttpKube(nodes=1)
    async with leading_operator(kube, tmp_path) as operator:
        kube.token_revoked.set()
        assert await exit_code(operator) == EXIT_FAILED
    assert "operator failed" in capfd.readouterr().err


async def test_the_operator_names_a_kind_whose_crd_was_removed(tmp_path, capfd):
    removed = asyncio.Event()

    class Kube(HttpKube):
        async def _answer(self, request):
            if request.path.endswith("/podmonitors") and "watch" in request.query:
                await removed.wait()
                return web.Response(status=404, text="404 page not found")
            return await super()._answer(request)

    async with leading_operator(Kube(nodes=1), tmp_path) as operator:
        removed.set()
        assert await exit_code(operator) == EXIT_FAILED
    said = capfd.readouterr().err
    assert "no longer serves podmonitors" in said.splitlines()[-1]
    assert "never retrieved" not in said
