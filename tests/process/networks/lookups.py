"""One row of the table of lookups: a part of parti, beside DNS that is silent, slow or refusing.

    python -m tests.process.networks.lookups PART FAULT FOLDER IP

It must run in network, mount and process namespaces of its own, which `test_lookups.py` makes.
Each part dials with its own code, on the event loop and with the settings of gRPC that it has in
production. While many of its lookups fail, it must reach an IP address. When DNS answers again, it
must reach a name whose lookup has failed. After one lost packet, its first attempt must succeed.
"""

# ruff: noqa: PLC0415 - gRPC reads its environment when it is imported

import asyncio
import os
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import uvloop

from parti_common.net.grpc_environment import grpc_environment
from tests.process.networks.name_server import ANSWERS, NameServer
from tests.process.networks.namespaces import require_only_loopback, run
from tests.support.waiting import eventually

IP = "127.0.0.2"  # the SDK reaches 127.0.0.1 through a unix socket
PORT = 5100
NAMES = [f"n{number}.test" for number in range(200)]  # more than any pool of threads or calls has
# Above any pause of a busy machine, and below the time that these lookups take one after another.
WITHIN_S = 10
CALLS = 20
LOST_PACKET = "lost-packet"


async def serve_http(ip, port):
    async def answer(reader, writer):
        await reader.read(4096)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
        with suppress(OSError):
            await reader.read()
        writer.close()

    await asyncio.start_server(answer, ip, port)


async def serve_status():
    from parti_common.net.grpc_transport import bind, make_server
    from parti_proto import admin_pb2, admin_pb2_grpc

    class Admin(admin_pb2_grpc.AdminServicer):
        async def GetStatus(self, _request, _context):  # noqa: N802
            return admin_pb2.Status(member_id=2)

    server = make_server()
    admin_pb2_grpc.add_AdminServicer_to_server(Admin(), server)
    bind(server, f"{IP}:{PORT}")
    await server.start()
    return server


async def reaches_application():
    from parti_http1_client.connection import fetch
    from parti_http1_client.dialling import Endpoint

    response = await fetch(Endpoint(IP, PORT), b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", WITHIN_S)
    return response.error is None


async def sidecar(_folder):
    """Calls to other members, over gRPC."""
    from parti_sidecar.peer_api.member_calls import status_at

    async def reaches(host, _server=await serve_status()):  # noqa: B008 - keeps the server alive
        async def address_for_call(*_given):
            return f"{host}:{PORT}"

        detours = SimpleNamespace(connect_ms=lambda _member: 0)
        locator = SimpleNamespace(address_for_call=address_for_call, detours=detours)
        member = SimpleNamespace(locator=locator, credentials=None)
        return await status_at(member, 2, patient=True) is not None

    return reaches


async def gateway(_folder):
    """Links to other gateways, and requests to the application."""
    from parti_gateway.links.network import Network

    await serve_http(IP, PORT)

    async def reaches(host):
        with suppress(OSError):
            await Network().dial(host, PORT, asyncio.Protocol)
            return host != IP or await reaches_application()

    return reaches


async def entity_host(_folder):
    """Connections to the database, whose driver resolves names itself, and to the application."""
    from parti.entities._hosting import store_at

    await serve_http(IP, PORT)
    started = bytearray()

    async def record_start(reader, writer):
        started.extend(await reader.read(4096))
        writer.close()

    await asyncio.start_server(record_start, IP, 5432)

    async def reaches(host):
        user = uuid.uuid4().hex
        with suppress(Exception):  # this server is no database
            await store_at(f"postgresql://{user}:a@{host}:5432/a?sslmode=disable").identity("a")
        return user.encode() in started and (host != IP or await reaches_application())

    return reaches


async def operator(_folder):
    """Calls to sidecars. Those of senders go to the names that they advertise."""
    from parti_operator.admin_client import GrpcSidecars

    sidecars = GrpcSidecars(lambda *_failure: None)

    async def reaches(host, _server=await serve_status()):  # noqa: B008 - keeps the server alive
        return bool((await sidecars.observe({"pod": f"{host}:{PORT}"})).sidecars)

    return reaches


async def sdk(folder):
    """Messages to a real sidecar, in an application that looks up the same names."""
    import parti

    await serve_http("127.0.0.1", 7000)
    ports = enumerate(("app", "peer", "admin", "http"), PORT)
    command = [sys.executable, "-m", "parti_sidecar.main", "--bootstrap", "--partitions=1"]
    command += ["--name=m1", f"--data-dir={folder}/m1", "--worker-url=http://127.0.0.1:7000/"]
    command += ["--bootstrap-listen-ms=0"]
    command += [f"--{name}-address={IP}:{port}" for port, name in ports]
    subprocess.Popen(command)  # noqa: ASYNC220 - it ends with the namespace

    async def reaches(host):
        with suppress(OSError, parti.PartiError):
            if host in NAMES[10:]:
                return await asyncio.get_running_loop().getaddrinfo(host, PORT)
            async with parti.Client(f"{host}:{PORT}") as client:
                return (await client.send(key="a", payload=b"", timeout=5)).payload == b"ok"

    return reaches


# Each part, the function that runs its loop, and whether it sets gRPC's environment.
PARTS = {
    "sidecar": (sidecar, uvloop.run, True),
    "gateway": (gateway, uvloop.run, False),
    "host": (entity_host, uvloop.run, False),
    "operator": (operator, asyncio.run, True),
    "sdk-uvloop": (sdk, uvloop.run, False),
    "sdk-asyncio": (sdk, asyncio.run, False),
}


async def reach_ip_address(reaches):
    with suppress(TimeoutError):
        async with asyncio.timeout(WITHIN_S):
            for _ in range(CALLS):
                await eventually(lambda: reaches(IP), "the IP address is reached")
            return
    raise AssertionError(f"{CALLS} calls to an IP address took over {WITHIN_S} s")


async def check(part, fault, folder):
    dns = NameServer(folder, "127.0.0.1", lambda name: IP if name in NAMES else "")
    reaches = await part(folder)
    await eventually(lambda: reaches(NAMES[0]), "a name is reached before the fault")
    if fault == LOST_PACKET:
        dns.to_lose = 1
        assert await reaches(NAMES[1]), "one lost packet has failed a call"
        assert not dns.to_lose
        return
    dns.mode = fault
    if fault == "slow":
        await eventually(lambda: reaches(NAMES[0]), "a name is reached with slow DNS")
    before = dns.hindered
    lookups = [asyncio.create_task(reaches(name)) for name in NAMES]
    await eventually(lambda: dns.hindered >= before + 4, "lookups have begun")
    await reach_ip_address(reaches)
    assert fault == "slow" or not any(each.result() for each in lookups if each.done())
    for lookup in lookups:
        lookup.cancel()
    dns.mode = ANSWERS
    await eventually(lambda: reaches(NAMES[0]), "a name is reached after the fault")


async def check_and_exit(*arguments):
    """Exit without closing the loop, which would wait for the lookups of other libraries."""
    try:
        await check(*arguments)
    except Exception as error:  # noqa: BLE001
        sys.excepthook(type(error), error, error.__traceback__)
        os._exit(1)
    os._exit(0)


def main(name, fault, folder, ip):
    require_only_loopback("the name server")
    run(ip, "link", "set", "lo", "up")
    part, run_loop, sets_environment = PARTS[name]
    os.environ.update(grpc_environment() if sets_environment else {})
    run_loop(check_and_exit(part, fault, Path(folder)))


if __name__ == "__main__":
    main(*sys.argv[1:])
