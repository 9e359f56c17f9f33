"""When the host gives up on its application."""

import asyncio

import pytest

from parti_host import limits
from parti_host.application import AbandonedError, Application, HostCounts
from parti_host.lines import Job
from parti_host.manifest import read_manifest
from parti_http1_client.dialling import Endpoint
from tests.parti_operator.virtual_time import now_ms, run_virtual

MANIFEST = read_manifest(b'{"protocol": 1, "kinds": {"Count": {"methods": {"a": "turn"}}}}')


def application_at(socket) -> Application:
    application = Application(Endpoint(socket=str(socket)), MANIFEST, HostCounts())
    application.has_lease = lambda: True
    return application


def start_job(application: Application) -> asyncio.Task:
    job = Job(b'"kind":"Count"', 60, asyncio.get_running_loop().create_future())
    return asyncio.create_task(application.run(job))


async def ms_until_given_up(application: Application, grace_s: float = 0) -> int:
    began_ms = now_ms()
    await application.watch(lambda: 5, 60, lambda: grace_s)
    assert application.has_died
    return now_ms() - began_ms


def test_an_application_whose_unix_socket_is_gone_has_ended_at_the_first_probe(tmp_path):
    async def watch():
        return await ms_until_given_up(application_at(tmp_path / "gone"))

    assert run_virtual(watch()) == limits.PROBE_EVERY_S * 1000


@pytest.mark.parametrize("grace_s", [0, 1])
def test_a_call_of_an_application_that_has_ended_waits_only_for_the_grace(tmp_path, grace_s):
    async def watch():
        application = application_at(tmp_path / "gone")
        job = start_job(application)
        waited_ms = await ms_until_given_up(application, grace_s)
        with pytest.raises(AbandonedError):
            await job
        return waited_ms

    assert 0 <= run_virtual(watch()) - 1000 * grace_s <= 1000 * grace_s * limits.RETRY_S


@pytest.mark.parametrize("runs_s", [0.015, 3, 20])
def test_an_application_that_has_closed_its_listener_may_finish_its_turns(tmp_path, runs_s):
    async def serve(reader, writer):
        await reader.readuntil(b"}\n")
        has_begun.set()
        await asyncio.sleep(runs_s)
        writer.write(b'HTTP/1.1 200 OK\r\nContent-Length: 14\r\n\r\n{"n":1,"ok":7}')
        writer.close()

    async def watch():
        server = await asyncio.start_unix_server(serve, tmp_path / "socket")
        application = application_at(tmp_path / "socket")
        running = start_job(application)
        await has_begun.wait()
        server.close()
        unsent = start_job(application)
        waited_ms = await ms_until_given_up(application)
        outcomes = await asyncio.gather(running, unsent, return_exceptions=True)
        await server.wait_closed()
        return waited_ms / 1000, [isinstance(each, AbandonedError) for each in outcomes]

    has_begun = asyncio.Event()
    waited_s, abandoned = run_virtual(watch())
    assert abandoned == [runs_s > limits.RESTART_S, True]
    late_s_max = limits.END_POLL_S if runs_s < limits.RESTART_S else 2 * limits.RETRY_S
    assert 0 <= round(waited_s - min(runs_s, limits.RESTART_S), 3) <= late_s_max
