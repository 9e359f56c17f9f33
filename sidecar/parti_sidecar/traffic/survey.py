"""Collect the whole cluster's traffic and problems by polling the members. It needs no leader.

All viewers share one polling round. Rounds are less frequent in a large cluster, so that this
member averages `CALLS_PER_S` calls per second regardless of the cluster's size.
"""

import asyncio
import copy
from collections.abc import Callable
from typing import Final

from parti_common.text.problems import unanswered
from parti_proto import admin_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_sidecar.app_api.table_messages import member_name, table_of
from parti_sidecar.peer_api.member_calls import ASK_TIMEOUT_S, CALLS_AT_ONCE, call_member
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.traffic.figures import of_members
from parti_sidecar.traffic.meter import MeasuredGateway, TrafficMeter
from parti_sidecar.traffic.slow_targets import slow_targets

CALLS_PER_S: Final = 16
# Limits the members polled, so that the next round starts before they stop sampling.
MEMBERS_MAX: Final = 256
FRESH_S: Final = 0.5
_METHOD: Final = "/parti.v1.Admin/GetTraffic"


class Survey:
    """Polls and caches the members' traffic. `http_port` is set once the HTTP server listens."""

    def __init__(
        self,
        sidecar: RunningSidecar,
        own_health: Callable[[], admin_pb2.Health | None] = lambda: None,
    ) -> None:
        self.own_health = own_health
        self.http_port = 0
        self._sidecar = sidecar
        self._meter = TrafficMeter()
        self._polling = asyncio.Lock()
        self._calls = asyncio.Semaphore(CALLS_AT_ONCE)
        self._last = admin_pb2.GetTrafficReply()
        self._fresh_until_s = 0.0

    def add_gateway(self, gateway: MeasuredGateway) -> None:
        """Include the requests of this member's gateway."""
        self._meter.gateway = gateway

    async def answer(self, request: admin_pb2.GetTrafficRequest) -> admin_pb2.GetTrafficReply:
        """Serve `GetTraffic`. Raises PartiError if this member is not in a cluster yet."""
        if request.local:
            reply = admin_pb2.GetTrafficReply(members=[self._own()])
        else:
            reply = copy.deepcopy(await self.cluster())
            for member in reply.members:  # only the live page shows these
                member.ClearField("load_partition")
                member.ClearField("load_per_s")
        if not request.keys:
            for traffic in (reply.total, *(member.traffic for member in reply.members)):
                if traffic.top_keys:
                    traffic.ClearField("top_keys")
                for target in traffic.slow:
                    target.ClearField("key")
        return reply

    async def cluster(self) -> admin_pb2.GetTrafficReply:
        """Return the cached cluster traffic, polling if it is stale. Callers must not modify it.

        Raises PartiError if this member is not in a cluster yet.
        """
        loop = asyncio.get_running_loop()
        async with self._polling:
            if loop.time() >= self._fresh_until_s:
                self._last = await self._round()
                asked = min(len(self._last.members), MEMBERS_MAX)
                rest_s = asked / CALLS_PER_S if self._last.total.measured_ms else 0
                self._fresh_until_s = loop.time() + max(FRESH_S, rest_s)
            return self._last

    async def _round(self) -> admin_pb2.GetTrafficReply:
        table = table_of(self._sidecar)
        member_ids = sorted(table.members, key=lambda each: table.members[each].name)
        members = await asyncio.gather(*map(self._poll, member_ids[:MEMBERS_MAX]))
        members += map(self._unknown, member_ids[MEMBERS_MAX:])
        total = of_members(members)
        entries: list[admin_pb2.TopEntry | admin_pb2.SlowTarget]
        entries = [*total.top_partitions, *total.top_keys, *total.slow]
        for entry in entries:
            if entry.partition < table.partitions:  # another member's table may be ahead
                entry.owner = member_name(table, table.owner[entry.partition])
        for member in members:
            # Do not return each member's own lists: together they would not fit into one reply.
            if member.HasField("traffic"):
                member.traffic.ClearField("top_partitions")
                member.traffic.ClearField("top_keys")
                member.traffic.ClearField("slow")
        return admin_pb2.GetTrafficReply(members=members, total=total)

    async def _poll(self, member: MemberId) -> admin_pb2.MemberTraffic:
        if member == self._sidecar.me:
            return self._own()
        request = admin_pb2.GetTrafficRequest(local=True, keys=True)
        try:
            async with self._calls:
                reply = await call_member(
                    self._sidecar,
                    member,
                    _METHOD,
                    request,
                    admin_pb2.GetTrafficReply,
                    ASK_TIMEOUT_S,
                )
        except PartiError:
            return self._silent(member)
        # Another member may now have this address, so check the id.
        own = (each for each in reply.members if each.member_id == member)
        return next(own, self._silent(member))

    def _silent(self, member: MemberId) -> admin_pb2.MemberTraffic:
        found = self._unknown(member)
        found.health.CopyFrom(unanswered(member_name(table_of(self._sidecar), self._sidecar.me)))
        return found

    def _unknown(self, member: MemberId) -> admin_pb2.MemberTraffic:
        name = member_name(table_of(self._sidecar), member)
        return admin_pb2.MemberTraffic(member_id=member, name=name)

    def _own(self) -> admin_pb2.MemberTraffic:
        table, router = table_of(self._sidecar), self._sidecar.router
        assert router is not None, "there is a table"
        loads = self._meter.partition_rates.per_second()
        own = admin_pb2.MemberTraffic(
            member_id=self._sidecar.me,
            name=member_name(table, self._sidecar.me),
            http_port=self.http_port,
            worker_attached=router.worker_attached,
            traffic=self._meter.read(router),
            load_partition=loads.keys(),
            load_per_s=loads.values(),
            gateway=self._meter.gateway.traffic if self._meter.gateway else None,
            health=self.own_health(),
        )
        own.traffic.slow.extend(slow_targets(router, self._sidecar.now_ms()))
        return own
