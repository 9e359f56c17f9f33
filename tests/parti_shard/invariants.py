"""The invariants of a member and its router, for tests and the simulator."""

from collections import Counter

from parti_shard.member.member import Member
from parti_shard.member.router import Router
from parti_shard.messages.context import Core
from parti_shard.messages.fair_queue import FairQueue
from parti_shard.origin.lanes import DONE, PARKED, QUEUED, SENT, WAITING, Lane, Outgoing
from parti_shard.origin.origin import Origin
from parti_shard.owner.held_partition import WITH_WORKER, Stage
from parti_shard.owner.intake import Intake
from parti_shard.owner.owner import Owner
from tests.parti_raft.invariants import check_raft


def check_member(member: Member, now_ms: int) -> None:
    """Assert what must hold between calls of `poll`."""
    member.table.check_invariants()
    member.session.holder.check_invariants()
    member.coordinator.check_invariants()
    check_router(member.router, now_ms)
    check_raft(member.replica.raw)
    member.kv.check_invariants()


def check_router(router: Router, now_ms: int) -> None:
    _check_origin(router._origin, router._core, now_ms)
    _check_intake(router._intake, router._owner, router._core)


def _check_origin(origin: Origin, core: Core, now_ms: int) -> None:
    places = _places(origin)
    in_flight = [m for client in origin.clients.values() for m in client.in_flight.values()]
    for message in in_flight:
        assert places.pop(message, None) == message.state, f"message {message.seq} is misplaced"
        assert message.parked_ms <= now_ms, f"message {message.seq} comes from the future"
        assert message in message.timer, f"message {message.seq} has no deadline"
    assert all(message.state == DONE for message in places), "a message without a client waits"
    assert len(origin.ingress.wheel) == len(in_flight), "the wheel and the clients disagree"
    assert core.stats.streams_open == sum(message.flow is not None for message in in_flight)
    for client in origin.clients.values():
        flows = [message.flow for message in client.in_flight.values()]
        assert client.streaming == sum(flow is not None and flow.relayed for flow in flows)
        size_bytes = sum(message.size_bytes for message in client.in_flight.values())
        assert size_bytes == client.in_flight_bytes
        assert len(client.in_flight) <= core.limits.client_in_flight_max
        assert size_bytes <= core.limits.client_in_flight_bytes_max
        if client.held is not None:
            assert client.held.in_reserve.keys() <= client.in_flight.keys()
            assert len(client.held.in_reserve) == sum(client.held.queue.running.values())
    _check_lanes(origin, core)


def _waiting(queue: FairQueue | None) -> list:
    """Return the messages of a fair queue, after checking its counters."""
    if queue is None:
        return []
    items = [item for each in queue.queues.values() for item in each]
    assert len(items) == queue.count
    senders = ((group, item.sender()) for group, each in queue.queues.items() for item in each)
    assert queue.senders == Counter(senders)
    assert Counter([*queue.queues]) == Counter([*queue.ready, *queue._limited])
    return items


def _places(origin: Origin) -> dict[Outgoing, int]:
    """Return every queued, parked or sent message, with the state that its location implies."""
    places: dict[Outgoing, int] = {}

    def put(message: Outgoing, state: int) -> None:
        assert message not in places, f"message {message.seq} is in two places"
        places[message] = state

    for client in origin.clients.values():
        assert client.held is origin.pace.held.get(client)
        for message in _waiting(client.held and client.held.queue):
            put(message, WAITING)
    for lane in origin.ingress.lanes.values():
        for message in (*lane.parked, *_waiting(lane.by_key)):
            put(message, PARKED)
    for link in origin.dispatch.links.values():
        for message in link.queue:
            put(message, QUEUED)
        for message in link.unanswered.values():
            put(message, SENT)
        assert link.restarts <= set(link.queue)
    return places


def _check_lanes(origin: Origin, core: Core) -> None:
    unsettled: dict[Lane, list[Outgoing]] = {}
    for link in origin.dispatch.links.values():
        for message in (*link.queue, *link.unanswered.values()):
            lane = message.lane
            unsettled.setdefault(lane, []).append(message)
            assert message.epoch == lane.epoch, "unsettled under two epochs"
            assert lane.via is link, "unsettled over two links"
    backlog = origin.parking.backlog
    messages, size_bytes = len(backlog), origin.parking.backlog_bytes
    assert all(message.state == PARKED for message in backlog)
    for lane in origin.ingress.lanes.values():
        counted = [m for m in (*lane.parked, *_waiting(lane.by_key)) if m not in backlog]
        assert lane.parked_count == len(counted)
        assert lane.parked_bytes == sum(message.size_bytes for message in counted)
        messages += lane.parked_count
        size_bytes += lane.parked_bytes
        _check_lane(lane, unsettled.get(lane, []), core)
        assert bool(lane.waiting()) == (lane in origin.parking.lanes)
        assert lane.held == (lane in origin.dispatch.held)
        assert lane.probing == (lane in origin.dispatch.probing)
        assert not (lane.held and lane.probing)
    assert messages == core.stats.parked_messages
    assert size_bytes == core.stats.parked_bytes


def _check_lane(lane: Lane, messages: list[Outgoing], core: Core) -> None:
    limits, unsettled = core.limits, len(messages)
    assert lane.unsettled == unsettled, f"lane {lane.partition} counts {lane.unsettled}"
    window = 2 * limits.partition_window  # with key order
    assert sum(not message.depth for message in messages) <= window
    if lane.by_key is not None:
        assert not lane.parked
        assert lane.link is None
        assert sum(lane.by_key.running.values()) == unsettled
        by_depth = [message for each in lane.nested.parked.values() for message in each]
        assert set(by_depth) == {message for message in _waiting(lane.by_key) if message.depth}
    sequence = [message.seq for message in lane.parked]
    assert sequence == sorted(sequence), f"lane {lane.partition} is parked out of order"
    # Messages return even to a full queue, and nested ones may have been beyond the window.
    most = limits.parked_messages_per_partition + window + sum(m.depth > 0 for m in lane.parked)
    # After a split, a queue may also hold a full queue from each partition it was split from.
    assert lane.parked_count <= most * len(core.table.splits.counts)
    shut = bool(lane.parked) or lane.held or lane.probing
    assert lane.link is None or not shut, f"lane {lane.partition} overtakes"
    if lane.link is not None:
        assert lane.link is lane.via


def _check_intake(intake: Intake, owner: Owner, core: Core) -> None:
    messages, size_bytes = 0, 0
    ring, worker = list(intake.ring), owner.current
    assert len(ring) == len(set(ring)), "a partition is in the ring twice"
    for holding in intake.holdings.values():
        waiting = [*holding.queue, *_waiting(holding.by_key)]
        messages += len(waiting)
        size_bytes += sum(item.size_bytes for item in waiting)
        assert len(waiting) <= core.limits.intake_messages_per_partition
        assert holding.ready == (holding in intake.ring)
        assert all(item.intake_timer is not None for item in waiting)
        held = worker is not None and holding.partition in worker.held
        assert held == (holding.stage in WITH_WORKER), f"{holding.partition} {holding.stage!r}"
        revoking = worker is not None and holding.partition in worker.revoking
        assert revoking == (holding.stage is Stage.REVOKING)
    assert messages == core.stats.intake_messages == len(intake.wheel)
    assert size_bytes == core.stats.intake_bytes
    assert messages <= core.limits.intake_messages_max
    assert size_bytes <= core.limits.intake_bytes_max
    _check_credits(intake, owner)
    delivered = set(worker.delivered.values()) if worker is not None and intake.streamed else ()
    for item in intake.streamed.values():
        assert item.intake_timer is not None or item in delivered, "an answered stream is kept"


def _check_credits(intake: Intake, owner: Owner) -> None:
    worker = owner.current
    if worker is None:
        return
    assert worker.credits >= 0
    for holding in worker.held.values():
        mine = [
            item
            for item in worker.delivered.values()
            if (item.partition, item.epoch) == (holding.partition, holding.epoch)
        ]
        assert len(mine) == holding.in_worker <= worker.partition_credits
        if holding.by_key is not None:
            assert holding.by_key.running == Counter(item.group for item in mine)
    if not worker.shares_stale:
        reserved = worker.reserved
        worker.divide_credits()
        assert reserved == worker.reserved
    assert intake.partition_credits == worker.partition_credits
