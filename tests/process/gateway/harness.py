"""A local cluster with gateways, whose servers share a store and a journal."""

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import grpc.aio

from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.processes import send_signal, wait_ended
from parti_cli.dev.settings import sidecar_flags
from parti_shard.keys import partition_of
from tests.parti_gateway.wire import UPGRADE, Message, Peer
from tests.process.harness import WAIT_S
from tests.process.insisting import PatientHarness
from tests.released.programs import TODAY, Programs
from tests.support.waiting import eventually

PARTITIONS = 6
ROUTES = ("/docs/{key}", "/static,local")
GRPC = "gateway_protocol=grpc"
CARTS = "/shop.Carts,header=x-tenant"
# On a busy machine, neither a request nor a lease runs out.
PATIENT = ("gateway_wait_ms=60s", "lease_ttl_ms=20s")


def server_command(module: str, *arguments: str) -> list[str]:
    """Return the command that runs a server of this folder."""
    path = f"PYTHONPATH={':'.join(filter(None, sys.path))}"
    return [
        "/usr/bin/env",
        path,
        sys.executable,
        "-m",
        f"tests.process.gateway.{module}",
        *arguments,
    ]


def grpcio_server(folder):
    """Return the command that runs `grpc_server.py`."""
    return server_command("grpc_server", str(folder / "notes"))


async def add(address, key, what=b"add"):
    """Return the status of a call, and its reply or whether it was executed."""
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        call = channel.unary_unary("/shop.Carts/Add")
        try:
            return "OK", (
                await call(what, metadata=[("x-tenant", key)], timeout=3 * WAIT_S)
            ).decode()
        except grpc.aio.AioRpcError as error:
            return error.code().name, error.trailing_metadata().get("parti-executed")


class GatewayHarness(PatientHarness):
    """Runs `server.py` with `options` beside each sidecar."""

    options: Sequence[str] = ()
    command: Sequence[str] = ()  # another server

    @property
    def worker_command(self) -> list[str]:
        return list(self.command) or server_command("server", str(self.notes), *self.options)

    async def connect(self, member: str) -> Peer:
        peer = await Peer.connect(self.cluster.addresses(member).gateway)
        self._stack.callback(peer.close)
        return peer

    async def ask(self, member: str, *arguments, **named) -> Message:
        peer = await self.connect(member)
        try:
            return await peer.ask(*arguments, **named)
        finally:
            peer.close()

    async def edit(self, member: str, key: str) -> tuple[Peer, str, int]:
        """Open a document through a member; return the WebSocket, its owner and its epoch."""
        peer = await self.connect(member)
        assert (await peer.ask(f"/docs/{key}", headers=UPGRADE)).status == 101
        owner, epoch = (await peer.read_frame())[1].decode().split()
        return peer, owner, int(epoch)

    async def key_at(self, member: str) -> tuple[str, int]:
        """Return a key that the member owns, and its partition."""
        # A follower's table learns of the grants a moment after the leader's.
        await eventually(lambda: self.owned(member, member), f"{member} owns a partition")
        partition = (await self.owned(member, member))[0]
        keys = (f"k{number}" for number in count())
        return next(k for k in keys if partition_of(k.encode(), PARTITIONS) == partition), partition

    def journal(self, key: str) -> list[dict]:
        """Return what the servers have done with the key, in order."""
        path = self.notes / "journal"
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        return [each for each in map(json.loads, lines) if each["key"] == key]

    def history(self, key: str) -> list[str]:
        return [f"{each['member']} {each['what']}" for each in self.journal(key)]

    async def wait_history(self, key: str, entry: str) -> None:
        async def is_there() -> bool:
            return entry in self.history(key)

        await eventually(is_there, f"the journal of {key} has {entry}")

    async def wait_metric(self, member: str, name: str, at_least: float) -> None:
        async def has_risen() -> bool:
            return await self.metric(member, name) >= at_least

        await eventually(has_risen, f"{name} is at least {at_least} at {member}")

    async def restart_sidecar(self, member: str) -> None:
        """Stop the member's sidecar and start it again, while its server keeps running."""
        sidecar, server = self.cluster.member(member).sidecar, self.cluster.member(member).worker
        send_signal(sidecar, signal.SIGTERM)
        assert await asyncio.to_thread(wait_ended, sidecar, WAIT_S)
        await asyncio.to_thread(self.cluster.start_ended)
        assert self.cluster.member(member).worker == server
        await self.wait_settled()

    def gateway_pid(self, member: str) -> int:
        """Return the id of the member's newest gateway process."""
        lines = self.cluster.files.log(member, "sidecar").read_text().splitlines()
        return int([line for line in lines if "gateway process started" in line][-1].split("=")[-1])


@asynccontextmanager
async def gateway_cluster(
    folder: Path,
    members: int,
    *settings: str,
    options: Sequence[str] = (),
    command: Sequence[str] = (),
    routes: Sequence[str] = ROUTES,
    programs: Programs = TODAY,
) -> AsyncIterator[GatewayHarness]:
    """Start a cluster with these `NAME=VALUE` settings; on failure, add the logs to the error."""
    harness = GatewayHarness(folder)
    harness.cluster._sidecar_command = programs.sidecar
    harness.options, harness.command = options, command
    try:
        await harness.open(members, gateway_flags(routes) + sidecar_flags(settings), PARTITIONS)
        yield harness
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()
        await asyncio.sleep(0)  # lets the closed connections release their sockets
