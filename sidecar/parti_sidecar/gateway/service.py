"""Keeps a gateway process running, and supplies it with the table and the members' addresses.

The sidecar owns the listening sockets. So their ports survive a restart of the process, and clients
that connect meanwhile wait in the accept queue.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Final

from parti_common.formats.gateway_routes import GatewayProtocol, routes_from_json
from parti_common.logs import event
from parti_common.net.addresses import split_address
from parti_common.net.backoff import Backoff, Schedule
from parti_common.net.grpc_transport import bind_socket
from parti_gateway import control
from parti_proto import admin_pb2, peer_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_shard.member.member import Member
from parti_shard.state_machine.table_state import OWNED, TableState
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.gateway.attachment import Attachment
from parti_sidecar.gateway.child import Child, Launch
from parti_sidecar.gateway.reports import Reports
from parti_sidecar.gateway.server import LocalServer
from parti_sidecar.metrics.meters import Meters
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.running.sidecar import RunningSidecar

POLL_S: Final = 0.05
CONFINED_POLL_S: Final = 0.25
RESTARTS: Final = Schedule(1_000, 8_000, jitter=(1, 1))  # the least time between two starts
LEAVE_MARGIN_MS: Final = 500  # before the end of the drain, for the process to end its requests

_log = logging.getLogger(__name__)


def table_rows(
    table: TableState, partitions: Iterable[int], *, with_names: bool = False
) -> control.TableRows:
    """Return the order that brings these rows of the gateway's table up to date."""
    unborn, owner, phase = table.splits.unborn, table.owner, table.phase
    rows = [
        (
            each,
            unborn.get(each, each),
            owner[each] if phase[each] is OWNED else 0,
            table.epoch[each],
        )
        for each in partitions
    ]
    sessions: dict[int, int] = {member: session for session, member in table.sessions.items()}
    members = table.members.items() if with_names else ()
    names: dict[int, str] = {member: record.name for member, record in members}
    return control.TableRows(table.partitions, list(rows), sessions, names)


async def _send_confined(child: Child, member: Member) -> None:
    """Keep the process informed of the confined partitions, even while no server is attached."""
    sent: dict[int, str] = {}
    while True:
        if (errors := member.router.confined()) != sent:
            child.send(control.Confined(sent := errors))
        await asyncio.sleep(CONFINED_POLL_S)


class GatewayService:
    """The gateway of one sidecar. Creating it binds its ports, and raises BindError."""

    def __init__(self, config: SidecarConfig, sidecar: RunningSidecar, meters: Meters) -> None:
        self.reports = Reports(meters, routes_from_json(config.gateway_routes))
        self._config = config
        self._sidecar = sidecar
        self._server = LocalServer(config) if config.gateway_server_url else None
        self._child: Child | None = None
        self._attachment: Attachment | None = None
        self._wanted: asyncio.Queue[MemberId] = asyncio.Queue()  # at most one entry per member
        self._left: asyncio.Event | None = None
        self._on_measured: Callable[[control.Measured], None] | None = None
        self._partitions_sent = 0
        if config.gateway_times.wait_ms <= config.gateway_times.closing_ms:
            event(
                _log,
                "requests may get 503 during a graceful move: raise gateway_wait_ms (waitTime)",
                level=logging.WARNING,
                wait_ms=config.gateway_wait_ms,
                finish_and_save_ms=config.gateway_times.closing_ms,
            )
        for_clients, self.address = bind_socket(config.gateway_address)
        self._listeners = [for_clients]
        self.link_port = 0
        if self._server is not None:
            for_links, link_address = bind_socket(config.gateway_link_address)
            self._listeners.append(for_links)
            self.link_port = split_address(link_address)[1]

    def why_not_ready(self) -> tuple[str, ...]:
        """Return the reason why the gateway cannot serve clients; empty if it can."""
        is_serving = self._child is not None and self._child.is_serving
        return () if is_serving else ("the gateway process is not running",)

    @property
    def traffic(self) -> admin_pb2.GatewayTraffic:
        """The figures of the process's latest report."""
        return self.reports.traffic

    def measure(self, on_reply: Callable[[control.Measured], None] | None) -> bool:
        """Ask for the traffic since the last call, or end measuring; return whether it runs."""
        self._on_measured = on_reply
        if self._child is None or not self._child.is_serving:
            return False
        self._child.send(control.Measure(continues=on_reply is not None))
        return True

    async def run(self, advertised: str) -> None:
        """Run gateway processes, one after the other, until cancelled."""
        now_s, backoff = asyncio.get_running_loop().time, Backoff()
        self._sidecar.locator.detours.watchers.append(self._reroute)
        while True:
            started_s = now_s()
            child = Child(self._on_notice)
            await child.start(self._launch(), self._listeners)
            self._child = child
            async with asyncio.TaskGroup() as group:
                supplying = group.create_task(self._supply(child, advertised))
                group.create_task(self._attach(child))
                try:
                    await child.watch()
                finally:
                    code = await child.end()
                supplying.cancel()
            self.reports.process_exited()
            event(_log, "the gateway process has exited", level=logging.ERROR, code=code)
            if self._left is not None:
                self._left.set()
                return
            ran_s = now_s() - started_s
            if ran_s * 1000 >= RESTARTS.longest_ms:
                backoff.reset()
            await asyncio.sleep(backoff.next_s(RESTARTS) - ran_s)

    async def leave(self, until_ms: int) -> None:
        """Wait until the clients that pass through this member are served.

        Requests that still run shortly before `until_ms` are ended. The caller sets the timeout.
        """
        if self._child is None or not self._child.is_serving:
            return
        self._left = asyncio.Event()
        self.close()  # so that the port closes when the process stops listening
        self._child.send(control.Leave(until_ms - LEAVE_MARGIN_MS))
        await self._left.wait()

    def close(self) -> None:
        """Close the sidecar's copies of the listening sockets."""
        for listener in self._listeners:
            listener.close()

    def _launch(self) -> Launch:
        config, endpoint = self._config, self._server.endpoint if self._server else None
        settings = control.Settings(
            routes=config.gateway_routes,
            server_host=endpoint.host if endpoint else "",
            server_port=endpoint.port if endpoint else 0,
            server_socket=endpoint.socket if endpoint else "",
            finish_ms=config.gateway_finish_ms,
            wait_ms=config.gateway_times.wait_ms,
            extra_wait_ms=config.gateway_times_for(config.handover_ms).extra_wait_ms,
            evict_path=config.gateway_evict_path,
            partitions_path=config.gateway_partitions_path,
            requests_max=config.gateway_requests_max,
            requests_per_key_max=config.gateway_requests_per_key_max,
            traces=self.reports.export_span is not None,
            speaks_grpc=config.gateway_protocol is GatewayProtocol.GRPC,
        )
        logs = config.log_format, config.log_level, config.name, config.gateway_access_log
        return Launch(settings, config.tls_dir, *logs)

    async def _supply(self, child: Child, advertised: str) -> None:
        """Send the process the table and its changes, and locate members for it.

        Before the first lease, the table may name sessions that ended long ago. Their end would
        close the links under the requests sent to them (G7), so these wait for the table instead.
        """
        sidecar, self._partitions_sent, self._wanted = self._sidecar, 0, asyncio.Queue()
        while (member := sidecar.member) is None or not member.table.partitions:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        cluster_id, incarnation = sidecar.membership.cluster_id, sidecar.membership.incarnation
        local = LocalPeer(cluster_id, sidecar.me, advertised, incarnation, sidecar.newest_level)
        child.send(control.Identity(cluster_id, incarnation, sidecar.me))
        while not member.router.had_lease:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        self._send_rows(child, member, ())
        unsubscribe = sidecar.on_table_changed(
            lambda changed: self._send_rows(child, member, changed)
        )
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(_send_confined(child, member))
                while True:
                    group.create_task(self._locate(child, local, await self._wanted.get()))
        finally:
            unsubscribe()

    def _send_rows(self, child: Child, member: Member, changed: Iterable[int]) -> None:
        table = member.table
        if table.partitions != self._partitions_sent:
            self._partitions_sent, changed = table.partitions, range(table.partitions)
        child.send(table_rows(table, changed, with_names=self._config.gateway_access_log))

    def _reroute(self, member: MemberId) -> None:
        if self._child is not None and self._child.is_serving:
            self._child.send(control.Reroute(member))

    async def _locate(self, child: Child, local: LocalPeer, member: MemberId) -> None:
        detours = self._sidecar.locator.detours
        while True:
            detour, located = detours.address(member), await self._located(local, member)
            if detour == detours.address(member):  # otherwise the answer is about the old path
                child.send(located)
                return

    async def _located(self, local: LocalPeer, member: MemberId) -> control.Located:
        address, host, port, why = self._sidecar.address_of(member), "", 0, ""
        request = peer_pb2.StreamPortRequest(handshake=local.handshake(member))
        if address:
            try:
                address, reply = await self._sidecar.locator.ask_for_link(request)
                host, port = split_address(address)[0], reply.gateway_port
            except PartiError as error:
                why = f"{address}: {error}"
        return control.Located(member, host, port, why)

    async def _attach(self, child: Child) -> None:
        """Attach the gateway as the worker whenever the server is healthy, until it exits."""
        while self._server is not None and not child.exited.is_set():
            if (member := self._sidecar.member) is None or not child.is_serving:
                await asyncio.sleep(POLL_S)
            elif await self._server.health.poll():
                self._attachment = Attachment(
                    self._config, self._sidecar, member, child, self._server
                )
                await self._attachment.run()
                self._attachment = None

    def _on_notice(self, notice: control.Notice) -> None:
        if isinstance(notice, control.Locate):
            self._wanted.put_nowait(MemberId(notice.member))
        elif isinstance(notice, control.LinkFailed):
            self._sidecar.locator.detours.link_failed(MemberId(notice.member))
        elif isinstance(notice, control.Left) and self._left is not None:
            self._left.set()
        elif isinstance(notice, control.Report):
            self.reports.add(notice)
        elif isinstance(notice, control.Measured) and self._on_measured is not None:
            self._on_measured(notice)
        if self._attachment is not None:
            self._attachment.on_notice(notice)
