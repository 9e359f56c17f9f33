"""Real servers finish the work that follows their event streams, behind real sidecars."""

import asyncio
import http.client
from contextlib import closing, suppress

import pytest

from tests.parti_http1_client.endings import REAL_SERVERS
from tests.process.gateway.harness import PATIENT, gateway_cluster
from tests.process.http_workers.servers import serving
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.external]

WAYS = ("gateway", "HTTP worker")
CLIENTS, EACH = 3, 4


def converse(address, target, client):
    """Hold conversations one after another, as streams and as plain calls; return their names."""
    names = [f"{client}-{number}" for number in range(EACH)]
    for name, accepts in zip(names, ["text/event-stream", "*/*"] * (EACH // 2), strict=True):
        with closing(http.client.HTTPConnection(address, timeout=90)) as connection:
            connection.request("POST", target, name, {"Accept": accepts})
            response = connection.getresponse()
            assert (response.status, b"data: a\n" in response.read()) == (200, True)
    return names


async def unsaved(folder, server, way):
    """Return the conversations that got their stream, but that the server has not saved."""
    (saved := folder / "saved").mkdir()
    command = REAL_SERVERS[server].command(saved)
    if way == "gateway":
        cluster = gateway_cluster(folder, 1, *PATIENT, command=command)
    else:
        cluster = serving(folder, 1, command)
    async with cluster as harness:
        addresses = harness.cluster.addresses("m1")
        address = addresses.gateway if way == "gateway" else addresses.http
        target = "/docs/{}" if way == "gateway" else "/v1/send?timeout_ms=60000&key={}"
        clients = (
            asyncio.to_thread(converse, address, target.format(client), client)
            for client in range(CLIENTS)
        )
        names = {name for each in await asyncio.gather(*clients) for name in each}

        def missing():
            return names - {path.name for path in saved.iterdir()}

        with suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: not missing()), 30)
        return missing()


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("server", REAL_SERVERS)
async def test_work_after_the_last_chunk_is_finished(tmp_path, server, way):
    assert not await unsaved(tmp_path, server, way)
