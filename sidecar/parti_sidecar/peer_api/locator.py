"""Finds members whose names DNS resolves to an old address, or not at all.

A replaced pod keeps its name, and caches keep the old answer for up to 30 s. So a member that
advertises a name also announces its IP address. It reports that address itself, because behind a
mesh's proxy every connection comes from loopback. Followers rarely connect to each other, so a
member that misses another asks the leader for the address.

An IP address is only a further address to try, with the advertised port. Another pod may have it by
now, so it is used only after the wanted member has accepted a handshake there, and a refusal from
it means nothing. A handshake checks the certificate, the cluster and the member's id, so a process
that has taken over an address gets no traffic. The name is tried first, unless only the IP address
has answered last time.

While there is a detour to a member, its loopback address takes the place of all others.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final

from parti_common.net.addresses import host_of, is_ip, join_address, split_address
from parti_common.net.connecting import ATTEMPT_DELAY_S
from parti_common.net.grpc_transport import RECONNECT_ATTEMPT_MS
from parti_common.net.lookups import is_looking_up
from parti_common.net.pacing import HandshakeQueue, own_lag
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import NO_MEMBER, MemberId
from parti_sidecar.peer_api.detours import Detours
from parti_sidecar.peer_api.dialling import ask_port, close_all, handshake_s
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.rpc.stream_errors import StreamBrokenError
from parti_sidecar.running.locating import Kept
from parti_sidecar.running.sidecar import NOT_READY, RunningSidecar

IPS_MAX: Final = 2_048  # beyond it, the oldest announcement is dropped
CONFIRMED_S: Final = 5.0  # calls use an address this long without another handshake

_Found = tuple[str, peer_pb2.StreamPortReply]
_AskAt = Callable[[str, float], Coroutine[Any, Any, peer_pb2.StreamPortReply]]


class PeerLocator:
    """Implements `Locator`. `on_new_ip` is called when a member has another IP address."""

    def __init__(
        self, sidecar: RunningSidecar, on_new_ip: Callable[[MemberId], None] = lambda _member: None
    ) -> None:
        self.own_ip = ""  # announced with each handshake
        self.local: LocalPeer | None = None  # until it is set, calls use the advertised address
        self.ips: dict[MemberId, str] = {}  # oldest first
        self.ips_changed = asyncio.Event()
        self.detours = Detours(sidecar)
        self._sidecar = sidecar
        self._on_new_ip = on_new_ip
        self._answered: dict[MemberId, tuple[str, float]] = {}  # where and when, last time
        self._runs: dict[MemberId, int] = {}
        self._noted: dict[MemberId, int] = {}  # how often its present IP address was noted again
        self._handshakes = HandshakeQueue()
        self._queued: dict[MemberId, Kept] = {}  # of the links that wait in that queue

    def note_ip(self, member: MemberId, ip: str) -> None:
        if not is_ip(ip):
            return
        if ip == self.ips.get(member):
            self._noted[member] = self._noted.get(member, 0) + 1
            return
        self.forget(member)
        self.ips[member] = ip
        if len(self.ips) > IPS_MAX:
            self.forget(next(iter(self.ips)))
        self.ips_changed.set()
        self._on_new_ip(member)

    def forget(self, member: MemberId) -> None:
        """Drop what is known about a member."""
        self.ips.pop(member, None)
        self._answered.pop(member, None)
        self._runs.pop(member, None)
        self._noted.pop(member, None)

    def run_of(self, member: MemberId) -> int:
        return self._runs.get(member, 0)

    def ip_of(self, member: MemberId) -> str:
        return (member == self._sidecar.me and self.own_ip) or self.ips.get(member, "")

    def direct_addresses(self, member: MemberId) -> list[str]:
        """Return the addresses at which a member may listen; none of them is confirmed."""
        advertised = self._sidecar.address_of(member)
        if not advertised or is_ip(host_of(advertised)):
            return [advertised] if advertised else []
        return list(dict.fromkeys(self._addresses(member, advertised, "")))

    async def address_for_call(self, member: MemberId, timeout_s: float) -> str:
        return self.detours.address(member) or await self.direct_address(member, timeout_s)

    async def direct_address(self, member: MemberId, timeout_s: float) -> str:
        """Like `address_for_call`, but never the address of a detour."""
        advertised = self._sidecar.address_of(member)
        if self.local is None or not advertised or is_ip(host_of(advertised)):
            return advertised
        address, at_s = self._answered.get(member, ("", 0.0))
        if address and asyncio.get_running_loop().time() - at_s < CONFIRMED_S:
            return address
        try:
            return (await self._ask(self.plain_request(member), timeout_s))[0]
        except PartiError:
            return advertised

    def plain_request(self, member: MemberId) -> peer_pb2.StreamPortRequest:
        """Return a request without this member's address, so that no copy is looked for first."""
        if self.local is None:
            raise PartiError(NOT_READY)
        request = peer_pb2.StreamPortRequest(handshake=self.local.handshake(member))
        request.handshake.from_address = ""
        return request

    async def ask_for_link(
        self,
        request: peer_pb2.StreamPortRequest,
        kept: Kept | None = None,
        *,
        is_urgent: bool = False,
    ) -> _Found:
        member = MemberId(request.handshake.to_member)
        if kept is not None:
            self._queued[member] = kept
        try:
            async with nullcontext() if is_urgent else self._handshakes.turn():
                self._queued.pop(member, None)
                doubt = asyncio.create_task(self._doubt_path(member))
                try:
                    return await self.ask_port(request, handshake_s(self, member), kept=kept)
                finally:
                    doubt.cancel()
        finally:
            self._queued.pop(member, None)

    async def probe_run(self, request: peer_pb2.StreamPortRequest, timeout_s: float) -> int:
        kept: Kept = {}
        try:
            address, reply = await self.ask_port(request, timeout_s, asks_others=False, kept=kept)
            of_link = self._queued.pop(MemberId(request.handshake.to_member), None)
            if of_link is not None:
                of_link[address] = kept.pop(address)
        finally:
            close_all(kept)
        return int(reply.run)

    async def _doubt_path(self, member: MemberId) -> None:
        """Have the direct path probed beside a slow handshake, which may still succeed."""
        lag = own_lag()
        latest_s = lag.now_s() + handshake_s(self, member)
        await asyncio.sleep(RECONNECT_ATTEMPT_MS / 1000)
        while lag.is_recent and lag.now_s() < latest_s:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(ATTEMPT_DELAY_S)
        if not self.detours.address(member):
            self.detours.link_failed(member)

    async def ask_port(
        self,
        request: peer_pb2.StreamPortRequest,
        timeout_s: float,
        *,
        asks_others: bool = True,
        kept: Kept | None = None,
    ) -> _Found:
        member = MemberId(request.handshake.to_member)
        entrance = self.detours.entrances.get(member)
        if entrance is None:
            async with self.detours.direct_attempt(member):
                return await self._ask(request, timeout_s, asks_others=asks_others, kept=kept)
        request.from_ip = self.own_ip
        credentials, connect_ms = self._sidecar.credentials, self.detours.connect_ms(member)
        reply = await ask_port(entrance.address, request, credentials, timeout_s, connect_ms, kept)
        reply.gateway_port = reply.gateway_port and entrance.gateway_port
        return entrance.address, reply

    async def ask_directly(
        self, member: MemberId, timeout_s: float, padding: bytes = b""
    ) -> _Found:
        request = self.plain_request(member)
        request.padding = padding
        return await self._ask(request, timeout_s, connect_ms=round(timeout_s * 1000))

    async def _ask(
        self,
        request: peer_pb2.StreamPortRequest,
        timeout_s: float,
        *,
        asks_others: bool = True,
        connect_ms: int = 0,
        kept: Kept | None = None,
    ) -> _Found:
        member = MemberId(request.handshake.to_member)
        advertised = self._sidecar.address_of(member)
        if not advertised:
            raise StreamBrokenError("the member's address is not known")
        request.from_ip = self.own_ip
        credentials = self._sidecar.credentials
        self._runs.pop(member, None)

        async def ask_at(address: str, left_s: float) -> peer_pb2.StreamPortReply:
            return await ask_port(address, request, credentials, left_s, connect_ms, kept)

        if self.local is None or is_ip(host_of(advertised)):
            address, reply = advertised, await ask_at(advertised, timeout_s)
        else:
            address, reply = await self._race(
                member,
                advertised,
                ask_at,
                timeout_s,
                asks_others=asks_others,
                is_probe=connect_ms > 0,
            )
            self.note_ip(member, host_of(address))
            self._answered[member] = address, asyncio.get_running_loop().time()
        self._runs[member] = reply.run
        return address, reply

    async def _race(
        self,
        member: MemberId,
        name: str,
        ask_at: _AskAt,
        timeout_s: float,
        *,
        asks_others: bool,
        is_probe: bool,
    ) -> _Found:
        """Begin a further attempt after each failure or delay, and return the first answer.

        While this process lags, only a failure begins one, because it would add to the lag.
        A probe of the path does not wait for that, because a detour waits for the probe. Nor does
        the attempt after a hanging lookup, which has cost no CPU.
        """
        lag = own_lag()
        now_s = lag.now_s
        deadline_s = now_s() + timeout_s
        attempts: dict[str, asyncio.Task[peer_pb2.StreamPortReply]] = {}
        asking: asyncio.Task[str] | None = None
        tasks: list[asyncio.Task[object]] = []
        lookup_hangs = partial(is_looking_up, *split_address(name))
        noted = self._noted.get(member)
        try:
            while True:
                if noted != self._noted.get(member) and lookup_hangs():
                    # The member has called, so it may have restarted at an address that has failed.
                    noted = self._noted.get(member)
                    attempts = {a: t for a, t in attempts.items() if a == name or not t.done()}
                told = asking.result() if asking is not None and asking.done() else ""
                untried = [a for a in self._addresses(member, name, told) if a not in attempts]
                left_s = max(deadline_s - now_s(), 0)
                if untried:
                    attempts[untried[0]] = asyncio.create_task(ask_at(untried[0], left_s))
                    tasks.append(attempts[untried[0]])
                elif asks_others and asking is None and left_s:
                    asking = asyncio.create_task(self._ask_another(member, left_s))
                    tasks.append(asking)
                if not (running := [each for each in tasks if not each.done()]):
                    return name, attempts[name].result()  # raises its failure
                wait = partial(asyncio.wait, timeout=ATTEMPT_DELAY_S, return_when="FIRST_COMPLETED")
                only_name = running == [attempts.get(name)]
                while (
                    not (await wait(running))[0]
                    and lag.is_recent
                    and not (is_probe or (only_name and lookup_hangs()))
                ):
                    deadline_s += ATTEMPT_DELAY_S  # the next attempt still gets its time
                for address, each in attempts.items():
                    if each.done() and not isinstance(each.exception(), PartiError):
                        return address, each.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _addresses(self, member: MemberId, name: str, told_ip: str) -> list[str]:
        """Return the addresses to try, in order."""
        ips = filter(is_ip, (self.ip_of(member), self.ips.get(member, ""), told_ip))
        addresses = [name, *(join_address(ip, split_address(name)[1]) for ip in ips)]
        last = self._answered.get(member, ("", 0.0))[0]
        return sorted(addresses, key=lambda address: address != last)

    async def _ask_another(self, wanted: MemberId, timeout_s: float) -> str:
        """Return the IP address that the leader, or else some voter, knows for a member, or ""."""
        sidecar, unfit = self._sidecar, (NO_MEMBER, self._sidecar.me, wanted)
        assert self.local is not None
        others = [sidecar.leader()]
        if others[0] in unfit:
            voters = sidecar.member.voters if sidecar.member is not None else ()
            others = [MemberId(each) for each in voters if each not in unfit]
        if others:
            handshake = self.local.handshake(random.choice(others))  # noqa: S311 - no secret
            request = peer_pb2.StreamPortRequest(handshake=handshake, wanted_member=wanted)
            with suppress(PartiError):
                _, reply = await self.ask_port(request, timeout_s, asks_others=False)
                return str(reply.wanted_ip)
        return ""
