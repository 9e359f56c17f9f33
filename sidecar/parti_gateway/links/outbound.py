"""The origin's links: one to each owner, dialled when a request first needs it.

A link that loses its packets, as after a firewall has forgotten the connection, gets no new
streams. Its open streams stay until the kernel gives up, so a short outage closes no WebSocket.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from parti_common.logs import event
from parti_common.net.addresses import join_address
from parti_common.net.backoff import Schedule
from parti_common.net.link_health import LinkHealth
from parti_gateway.context import Context
from parti_gateway.control import Identity, LinkFailed, Locate, Located, Reroute, Settings
from parti_gateway.deadlines import Deadlines
from parti_gateway.links.frames import ALL_FEATURES, VERSION, WITH_GRPC, Hello
from parti_gateway.links.link import Link
from parti_gateway.links.network import Network
from parti_gateway.links.socket_link import HANDSHAKE_S, SocketLink

REDIALS: Final = Schedule(250, 1_000)
CHECK_MS: Final = 200  # between two looks for links that lose their packets
# The table may report the end of a session before that member's last bytes have arrived.
LAST_BYTES_MS: Final = 250

_log = logging.getLogger(__name__)


def hello_to(owner: int, identity: Identity, settings: Settings) -> Hello:
    """Return the handshake of a link to `owner`."""
    features = ALL_FEATURES if settings.speaks_grpc else ALL_FEATURES & ~WITH_GRPC
    return Hello(VERSION, identity.cluster_id, identity.incarnation, owner, features)


class OutboundLinks:
    """The links that this member has dialled. `up` has those that accept new streams, by owner."""

    def __init__(self, context: Context, network: Network, on_up: Callable[[], None]) -> None:
        self.up: dict[int, Link] = {}
        self.identity: Identity | None = None
        self._context = context
        self._network = network
        self._on_up = on_up
        self._links: dict[SocketLink, int] = {}  # with their owners; includes replaced links
        self._sessions: dict[int, int] = {}
        self._dial_at_ms: dict[int, int] = {}
        self._dials: dict[int, asyncio.Task[None] | None] = {}  # None while the sidecar locates it
        self._failures: dict[int, int] = {}  # failed dials in a row
        self._health: dict[int, LinkHealth] = {}
        self._check_at_ms = 0
        self._ending: Deadlines[SocketLink] = Deadlines(LAST_BYTES_MS, SocketLink.close)

    def want(self, member: int, now_ms: int) -> None:
        """Begin to dial a member, unless an attempt is running or has just failed."""
        if member not in self._dials and now_ms >= self._dial_at_ms.get(member, 0):
            self._health_of(member).was_idle(now_ms - self._dial_at_ms.get(member, 0))
            self._dials[member] = None
            self._context.notify(Locate(member))

    def failing(self, now_ms: int) -> dict[int, str]:
        """Return the members to which the link fails, each with how it fails."""
        problems = {member: health.problem(now_ms) for member, health in self._health.items()}
        return {member: problem for member, problem in problems.items() if problem}

    def _health_of(self, member: int) -> LinkHealth:
        return self._health.setdefault(member, LinkHealth())

    def follow(self, order: Located | Reroute) -> None:
        """Dial the address that the sidecar has found, or stop using the one found earlier."""
        if isinstance(order, Reroute):
            self._reroute(order.member)
        else:
            self._dials[order.member] = asyncio.get_running_loop().create_task(self._dial(order))

    def _reroute(self, member: int) -> None:
        """Use a new link for the member's new streams, and give up a dial on the old path."""
        self.up.pop(member, None)
        self._dial_at_ms[member] = self._context.now_ms()
        if (dialling := self._dials.get(member)) is not None:
            del self._dials[member]
            dialling.cancel()

    async def _dial(self, target: Located) -> None:
        assert self.identity is not None, "it precedes the table"
        member, settled = target.member, asyncio.Event()
        hello = hello_to(member, self.identity, self._context.settings)
        # A compiled closure would keep all variables, and so form a cycle with the link.
        link = SocketLink(self._context, hello, partial(self._changed, member, settled))
        why = "the peer closed the connection" if target.port else "its gateway's port is unknown"
        try:
            if target.port:
                async with asyncio.timeout(HANDSHAKE_S):
                    await self._network.dial(target.host, target.port, lambda: link)
                    await settled.wait()
        except OSError as error:  # includes timeouts and TLS errors
            why = str(error) or "timed out"
        finally:
            if self._dials.get(member) is asyncio.current_task():
                del self._dials[member]
            if not link.is_up:
                link.close()
        if not link.is_up:
            self._failed(target, target.error or why)

    def _failed(self, target: Located, why: str) -> None:
        """Delay the next dial, and log the first failure of a series."""
        member = target.member
        failures = self._failures.get(member, 0)
        self._failures[member] = failures + 1
        self._dial_at_ms[member] = self._context.now_ms() + REDIALS.step_ms(failures)
        self._health_of(member).failed(self._context.now_ms(), f"gateway: {why}")
        self._context.notify(LinkFailed(member))
        if not failures:
            to = join_address(target.host, target.port) if target.port else f"{member:016x}"
            event(_log, "gateway link failed", level=logging.WARNING, to=to, why=why)

    def _changed(self, member: int, settled: asyncio.Event, link: SocketLink) -> None:
        settled.set()
        if link.is_up:
            self._failures.pop(member, None)
            self._health_of(member).opened(self._context.now_ms())
            self._links[link] = member
            self.up[member] = link
            link.on_go_away = partial(self._retire, link, member)
            self._on_up()
            return
        self._links.pop(link, None)
        link.on_go_away = None  # breaks a reference cycle
        if self.up.get(member) is link:
            self._broke(member, "the connection was closed")

    def _broke(self, member: int, why: str) -> None:
        """Give the member's link no new streams, and count that as a failure."""
        del self.up[member]
        now_ms = self._context.now_ms()
        self._dial_at_ms[member] = now_ms
        self._health_of(member).failed(now_ms, f"gateway: {why}")
        self._context.notify(LinkFailed(member))

    def follow_sessions(self, sessions: dict[int, int]) -> None:
        """Close the links to members whose session has ended, since these may never answer."""
        for link, member in self._links.items():
            if sessions.get(member) != self._sessions.get(member):
                self._retire(link, member)
                self._ending.start(link, self._context.now_ms())
        for member in list(self._health):
            if member not in sessions or sessions[member] != self._sessions.get(member):
                del self._health[member]
        self._sessions = sessions

    def renew(self) -> list[SocketLink]:
        """Use new connections for new streams, and return the old ones, which close when empty."""
        for link, member in self._links.items():
            self._retire(link, member)
        return list(self._links)

    def _retire(self, link: SocketLink, member: int) -> None:
        if self.up.get(member) is link:
            del self.up[member]

    def _retire_failing(self) -> None:
        for link, member in self._links.items():
            if self.up.get(member) is link and link.loses_packets():
                self._broke(member, "its packets are lost")
                what = "gateway link loses its packets; new requests get a new connection"
                event(_log, what, level=logging.WARNING, peer=f"{member:016x}")

    def tick(self, now_ms: int) -> None:
        """Close the replaced links that have no streams left, and replace those that fail."""
        if now_ms >= self._check_at_ms:
            self._check_at_ms = now_ms + CHECK_MS
            self._retire_failing()
            # A failing link is dialled even without requests, so that its report ends with it.
            for member in self.failing(now_ms):
                if member not in self.up:
                    self.want(member, now_ms)
        self._ending.tick(now_ms)
        for link, member in self._links.items():
            is_spare = self.up.get(member) is not link and not link.ends
            if is_spare and link not in self._ending.due and not link.unsent_bytes():
                self._ending.start(link, now_ms)

    def close(self) -> None:
        """Abort all links and dials."""
        for task in filter(None, self._dials.values()):
            task.cancel()
        for link in list(self._links):
            link.close()
