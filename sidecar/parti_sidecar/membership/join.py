"""A member without state asks to be taken into a cluster, until somebody lets it in.

All members of a set are given the same list of names: of members that do not exist yet, of the
asking member itself, of many members at once. Each round resolves the names anew and asks every
address behind them but the own ones. Whoever has no cluster says so at once.

An answer that cannot get better by waiting (another cluster, another protocol) ends the process
with the reason, but only when nobody else answered who may let the member in later. Everything
else is tried again for ever, since a cluster may take its time to come up.

A member that joins may be told to found the cluster instead (`stop_for_bootstrap`).
It then asks around
once more and refuses if anybody who answers has a cluster, or may have taken it in: founding
beside a cluster that exists would make two of one name.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Sequence
from typing import NoReturn

import grpc
import grpc.aio

from parti_common.logs import event
from parti_common.net.addresses import split_address
from parti_common.net.credentials import Credentials
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.ids import NO_MEMBER, MemberId
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.limits import PROTOCOL_VERSION
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.host.host import Admission
from parti_sidecar.membership.resolver import Resolver
from parti_sidecar.peer_api.handshake import this_run
from parti_sidecar.peer_api.service import JOIN_METHOD
from parti_sidecar.rpc.status import failure_of

CONNECT_TIMEOUT_S = 1.0
ASK_TIMEOUT_S = 5.0
ROUND_AGAIN_FIRST_MS = 100  # then twice as long each time
ROUND_AGAIN_LAST_MS = 1_500
_HOPELESS = frozenset({Reason.WRONG_CLUSTER, Reason.PROTOCOL_VERSION, Reason.INVALID_ARGUMENT})
# Who answers with one of these is in no cluster that this member could be of.
_NO_CLUSTER_THERE = frozenset({Reason.NOT_READY, Reason.WRONG_CLUSTER})
_NO_ADDRESS = Failure(Reason.CONNECTION_LOST, Executed.NO, "this name cannot be resolved")

_log = logging.getLogger(__name__)

Refusals = dict[str, Failure]  # by address
Answer = Admission | Refusals  # of a round: the first yes, or why everybody said no


class CannotJoinError(Exception):
    """The cluster that answered will never take this member in."""

    def __init__(self, address: str, failure: Failure) -> None:
        super().__init__(f"refused by {address}: {failure.reason.name}: {failure.message}")


class Joiner:
    """Asks for one member, in rounds, one at a time."""

    def __init__(
        self,
        names: Sequence[str],
        request: peer_pb2.JoinRequest,
        resolver: Resolver | None = None,
        credentials: Callable[[], Credentials | None] = lambda: None,
    ) -> None:
        self.me = MemberId(request.member_id)
        self._names = tuple(names)
        self._request = request
        self._resolver = resolver if resolver is not None else Resolver()
        self._credentials = credentials
        self._round = asyncio.Lock()
        self._admission: Admission | None = None
        self._stopped_for_bootstrap = False
        self.may_bootstrap = False  # told to found the cluster, and not refused
        self._told: dict[str, str] = {}  # what the log says of each address

    async def admission(self) -> Admission | None:
        """Ask until one says yes; None after `stop_for_bootstrap`. Raises CannotJoinError."""
        wait_ms = ROUND_AGAIN_FIRST_MS
        try:
            while True:
                async with self._round:
                    if self._stopped_for_bootstrap:
                        return None
                    answer = await self._ask_to_be_taken_in()
                    if isinstance(answer, Admission):
                        return answer
                _unless_hopeless(answer)
                await asyncio.sleep(wait_ms * random.uniform(0.8, 1.2) / 1000)  # noqa: S311 - no secret
                wait_ms = min(2 * wait_ms, ROUND_AGAIN_LAST_MS)
        finally:
            await self.close()

    async def announce_address(self) -> Refusals:
        """One round for a member that is in; the leader, who says yes, notes where it is."""
        answer = await self._ask_everybody()
        return {} if isinstance(answer, Admission) else answer

    async def close(self) -> None:
        """Wait for no lookup any more."""
        await self._resolver.close()

    async def stop_for_bootstrap(self) -> None:
        """Ask no more, for the member is to found its cluster. Raises PartiError: there is one."""
        async with self._round:
            if self._stopped_for_bootstrap:
                return
            self.may_bootstrap = True  # before it asks: of two that ask each other, one hears of it
            try:
                answer = await self._ask_to_be_taken_in()
                if isinstance(answer, Admission):
                    text = f"this member was taken into cluster {answer.cluster_id}"
                    refuse(Reason.CONFLICT, text)
                self._unless_looking_up()
                _unless_alone(answer)
                self._stopped_for_bootstrap = True
            finally:
                self.may_bootstrap = self._stopped_for_bootstrap

    def _unless_looking_up(self) -> None:
        """Whoever cannot be asked yet may be of a cluster: a second one must not be founded."""
        for name in self._names:
            if self._resolver.is_looking_up(name):
                refuse(Reason.NOT_READY, f"{name} is still being looked up")

    async def _ask_to_be_taken_in(self) -> Answer:
        """One round, unless somebody has said yes before: the cluster counts on this member."""
        if self._admission is not None:
            return self._admission
        answer = await self._ask_everybody()
        if isinstance(answer, Admission):
            self._admission = answer
        return answer

    async def _ask_everybody(self) -> Answer:
        """One round; it ends with the first yes, and then no refusal counts."""
        refusals: Refusals = {}
        for address in await self._addresses():
            try:
                return await ask(address, self._request, self._credentials())
            except PartiError as error:
                refusals[address] = error.failure
                self._report(address, error.failure)
        return refusals

    async def _addresses(self) -> list[str]:
        """Whom to ask now: everybody behind the names, each once, but not this member."""
        mine = self._request.address
        found = await self._resolver.resolve([mine, *self._names])
        own = {mine, *found[mine]}
        everybody = [address for name in self._names for address in found[name]]
        if not everybody:  # beside others, a name without an address is a member yet to come
            for name in self._names:
                self._report(name, _NO_ADDRESS)
        return [address for address in dict.fromkeys(everybody) if address not in own]

    def _report(self, address: str, failure: Failure) -> None:
        """Say what keeps this member out, once for each reason."""
        if self._told.get(address) == failure.message:
            return
        self._told[address] = failure.message
        event(
            _log,
            "hears of no leader, trying again"
            if self._request.returning
            else "cannot join yet, trying again",
            address=address,
            reason=failure.reason.name,
            message=failure.message,
        )


def join_request(
    member: MemberId,
    *,
    name: str,
    address: str,
    zone: str,
    cluster_id: str,
    returning: bool = False,
    level: int = NEWEST_LEVEL,
) -> peer_pb2.JoinRequest:
    """What an applicant says of itself; `returning`: it is in already."""
    return peer_pb2.JoinRequest(
        protocol_version=PROTOCOL_VERSION,
        cluster_id=cluster_id,
        member_id=member,
        name=name,
        address=address,
        zone=zone,
        returning=returning,
        level=level,
        run=this_run(),
    )


def joiner_of(
    config: SidecarConfig,
    me: MemberId,
    advertised: str,
    cluster_id: str,
    resolver: Resolver | None = None,
    credentials: Callable[[], Credentials | None] = lambda: None,
    level: int = NEWEST_LEVEL,
) -> Joiner:
    """Who asks for the member that these settings describe; `cluster_id`: it was let in there."""
    request = join_request(
        me,
        name=config.member_name,
        address=advertised,
        zone=config.zone,
        cluster_id=cluster_id or config.cluster_id,
        returning=bool(cluster_id),
        level=level,
    )
    return Joiner(config.join, request, resolver, credentials)


def refuse_without_cluster(
    joiner: Joiner | None = None, asked_by: MemberId = NO_MEMBER
) -> NoReturn:
    """What a member of no cluster answers, also to an applicant; nobody else may found one while
    it is about to.

    It may ask itself, if it does not know all its addresses.
    """
    if joiner is not None and joiner.may_bootstrap and asked_by not in (NO_MEMBER, joiner.me):
        refuse(Reason.CONFLICT, "this member is about to found a cluster")
    refuse(Reason.NOT_READY, "this member is not part of a cluster")


async def ask(
    address: str, request: peer_pb2.JoinRequest, credentials: Credentials | None = None
) -> Admission:
    """Ask one member. Raises PartiError; executed NO where nobody was there to be asked."""
    async with open_channel(address, Purpose.CALLS, credentials) as channel:
        await _connect(channel, address)
        call = channel.unary_unary(
            JOIN_METHOD,
            request_serializer=peer_pb2.JoinRequest.SerializeToString,
            response_deserializer=peer_pb2.JoinReply.FromString,
        )
        try:
            reply = await call(request, timeout=ASK_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise PartiError(failure_of(error)) from error
    peers = {MemberId(peer.member_id): peer.address for peer in reply.peers}
    return Admission(reply.cluster_id, peers, reply.incarnation)


async def _connect(channel: grpc.aio.Channel, address: str) -> None:
    """Wait for the connection, so that nobody there is told apart from an answer that is lost."""
    if await _is_ready(channel, CONNECT_TIMEOUT_S):
        return
    if not await _listens(address):
        text = f"nobody answers at {address}"
        refuse(Reason.CONNECTION_LOST, text)
    if not await _is_ready(channel, ASK_TIMEOUT_S):  # it may only be slow
        # A member that refuses this one's certificate, say: there may well be a cluster.
        text = f"somebody listens at {address}, and does not speak with this member"
        raise PartiError(Failure(Reason.CONNECTION_LOST, Executed.UNKNOWN, text))


async def _is_ready(channel: grpc.aio.Channel, timeout_s: float) -> bool:
    """Whether it connects in this time."""
    try:
        async with asyncio.timeout(timeout_s):
            state = channel.get_state(try_to_connect=True)
            while state is not grpc.ChannelConnectivity.READY:
                if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                    return False
                await channel.wait_for_state_change(state)
                state = channel.get_state(try_to_connect=True)
    except TimeoutError:
        return False
    return True


async def _listens(address: str) -> bool:
    """Whether a connection is accepted there, whatever becomes of it."""
    host, port = split_address(address)
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


def _unless_hopeless(refusals: Refusals) -> None:
    """Raises CannotJoinError if everybody who is there will never let this member in."""
    answers = {a: f for a, f in refusals.items() if f.reason is not Reason.CONNECTION_LOST}
    if answers and all(failure.reason in _HOPELESS for failure in answers.values()):
        raise CannotJoinError(*next(iter(answers.items())))


def _unless_alone(refusals: Refusals) -> None:
    """Raises PartiError if there may be a cluster."""
    for address, failure in refusals.items():
        if not _proves_no_cluster(failure):
            text = f"{address} may be of a cluster already: {failure.message}"
            refuse(Reason.CONFLICT, text)


def _proves_no_cluster(failure: Failure) -> bool:
    unreachable = failure.reason is Reason.CONNECTION_LOST and failure.executed is Executed.NO
    return unreachable or failure.reason in _NO_CLUSTER_THERE
