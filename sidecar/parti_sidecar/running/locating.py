"""The interface through which members are found; `peer_api` implements it."""

from collections.abc import Callable
from typing import Protocol

from parti_proto import peer_pb2
from parti_shard.ids import MemberId
from parti_sidecar.rpc.dialled_call import ClientSocket

Kept = dict[str, ClientSocket]  # open connections by address, which their receiver must close


class Detouring(Protocol):
    """The detours to members that cannot be reached directly."""

    watchers: list[Callable[[MemberId], None]]  # called when a detour begins, changes or ends

    def link_failed(self, member: MemberId) -> None:
        """Report that a connection to a member has broken or could not be opened."""
        ...

    def heard(self, member: MemberId, *, on_detour: bool = False) -> None:
        """Report that a member has reached this one."""
        ...

    def address(self, member: MemberId) -> str:
        """Return the local address of the detour to a member, or "" if there is none."""
        ...

    def connect_ms(self, member: MemberId) -> int:
        """Return how long a connection to a member may take to open; 0 for the usual time."""
        ...


class Locator(Protocol):
    """Finds a member under its advertised address, at its announced IP address, or on a detour."""

    @property
    def detours(self) -> Detouring:
        """The detours, whose addresses the locator returns in place of the members' own."""
        ...

    def note_ip(self, member: MemberId, ip: str) -> None:
        """Record the IP address that a member has announced. Anything else is ignored."""
        ...

    def ip_of(self, member: MemberId) -> str:
        """Return the member's last known IP address, or ""."""
        ...

    def run_of(self, member: MemberId) -> int:
        """Return the run id of the process that has last answered as this member, or 0."""
        ...

    async def ask_for_link(
        self,
        request: peer_pb2.StreamPortRequest,
        kept: Kept | None = None,
        *,
        is_urgent: bool = False,
    ) -> tuple[str, peer_pb2.StreamPortReply]:
        """Like `ask_port`, but within the limit on concurrent handshakes, unless it is urgent."""
        ...

    async def probe_run(self, request: peer_pb2.StreamPortRequest, timeout_s: float) -> int:
        """Return the run id of the process at the member's known addresses. Raises PartiError.

        A link to that member that waits for its turn gets the connection.
        """
        ...

    async def ask_port(
        self, request: peer_pb2.StreamPortRequest, timeout_s: float, *, asks_others: bool = True
    ) -> tuple[str, peer_pb2.StreamPortReply]:
        """Return the address at which the handshake's member has answered, and its answer.

        Raises PartiError with the failure of the advertised address.
        """
        ...

    async def ask_directly(
        self, member: MemberId, timeout_s: float, padding: bytes = b""
    ) -> tuple[str, peer_pb2.StreamPortReply]:
        """Like `ask_port`, but never on a detour, and patient with a busy member."""
        ...

    async def address_for_call(self, member: MemberId, timeout_s: float) -> str:
        """Return an address at which the member answers, or else its advertised one, or ""."""
        ...
