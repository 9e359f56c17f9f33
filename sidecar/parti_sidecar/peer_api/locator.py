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
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from parti_common.net.addresses import host_of, is_ip, join_address, split_address
from parti_common.net.connecting import ATTEMPT_DELAY_S
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import NO_MEMBER, MemberId
from parti_sidecar.peer_api.dialling import ask_port
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.rpc.grpc_streams import StreamBrokenError
from parti_sidecar.running.sidecar import RunningSidecar

IPS_MAX: Final = 2_048  # beyond it, the oldest announcement is dropped
CONFIRMED_S: Final = 5.0  # calls use an address this long without another handshake

_Found = tuple[str, peer_pb2.StreamPortReply]


class PeerLocator:
    """Implements `Locator`. `on_new_ip` is called when a member has another IP address."""

    def __init__(
        self, sidecar: RunningSidecar, on_new_ip: Callable[[MemberId], None] = lambda _member: None
    ) -> None:
        self.own_ip = ""  # announced with each handshake
        self.local: LocalPeer | None = None  # until it is set, calls use the advertised address
        self.ips: dict[MemberId, str] = {}  # oldest first
        self.ips_changed = asyncio.Event()
        self._sidecar = sidecar
        self._on_new_ip = on_new_ip
        self._answered: dict[MemberId, tuple[str, float]] = {}  # where and when, last time

    def note_ip(self, member: MemberId, ip: str) -> None:
        if ip == self.ips.get(member) or not is_ip(ip):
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

    def ip_of(self, member: MemberId) -> str:
        return self.ips.get(member, "")

    async def address_for_call(self, member: MemberId, timeout_s: float) -> str:
        advertised = self._sidecar.address_of(member)
        if self.local is None or not advertised or is_ip(host_of(advertised)):
            return advertised
        address, at_s = self._answered.get(member, ("", 0.0))
        if address and asyncio.get_running_loop().time() - at_s < CONFIRMED_S:
            return address
        request = peer_pb2.StreamPortRequest(handshake=self.local.handshake(member))
        request.handshake.from_address = ""  # so that the member does not look for a copy first
        try:
            return (await self.ask_port(request, timeout_s))[0]
        except PartiError:
            return advertised

    async def ask_port(
        self, request: peer_pb2.StreamPortRequest, timeout_s: float, *, asks_others: bool = True
    ) -> _Found:
        member = MemberId(request.handshake.to_member)
        advertised = self._sidecar.address_of(member)
        if not advertised:
            raise StreamBrokenError("the member's address is not known")
        request.from_ip = self.own_ip
        if self.local is None or is_ip(host_of(advertised)):
            return advertised, await ask_port(
                advertised, request, self._sidecar.credentials, timeout_s
            )
        address, reply = await self._race(advertised, request, timeout_s, asks_others=asks_others)
        self.note_ip(member, host_of(address))
        self._answered[member] = address, asyncio.get_running_loop().time()
        return address, reply

    async def _race(
        self, name: str, request: peer_pb2.StreamPortRequest, timeout_s: float, *, asks_others: bool
    ) -> _Found:
        """Begin a further attempt after each failure or delay, and return the first answer."""
        member, now_s = MemberId(request.handshake.to_member), asyncio.get_running_loop().time
        deadline_s, credentials = now_s() + timeout_s, self._sidecar.credentials
        attempts: dict[str, asyncio.Task[peer_pb2.StreamPortReply]] = {}
        asking: asyncio.Task[str] | None = None
        tasks: list[asyncio.Task[object]] = []
        try:
            while True:
                told = asking.result() if asking is not None and asking.done() else ""
                untried = [a for a in self._addresses(member, name, told) if a not in attempts]
                left_s = max(deadline_s - now_s(), 0)
                if untried:
                    attempt = ask_port(untried[0], request, credentials, left_s)
                    attempts[untried[0]] = asyncio.create_task(attempt)
                    tasks.append(attempts[untried[0]])
                elif asks_others and asking is None and left_s:
                    asking = asyncio.create_task(self._ask_another(member, left_s))
                    tasks.append(asking)
                if not (running := [each for each in tasks if not each.done()]):
                    return name, attempts[name].result()  # raises its failure
                await asyncio.wait(running, timeout=ATTEMPT_DELAY_S, return_when="FIRST_COMPLETED")
                for address, each in attempts.items():
                    if each.done() and not isinstance(each.exception(), PartiError):
                        return address, each.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _addresses(self, member: MemberId, name: str, told_ip: str) -> list[str]:
        """Return the addresses to try, in order."""
        own_ip = self.own_ip if member == self._sidecar.me else ""
        ips = filter(is_ip, (own_ip, self.ip_of(member), told_ip))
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
