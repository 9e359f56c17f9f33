"""Three members under load in virtual time, with the product's default limits.

The routers, the frames between members and the Python client's queue are the product's own. The
worker is a model of the rule in `docs/sdk-authors/protocol.md`, around the product's `Backlog`.
There is no Raft, and no fault: `tests/sim` has those.
"""

import heapq
from collections import defaultdict, deque
from dataclasses import dataclass, field
from itertools import count

from parti import PartiError
from parti._sending.pending import Item, Pending
from parti_common.overload import Backlog
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY
from parti_shard.limits import RouterLimits
from parti_shard.member.router import Router
from parti_shard.messages.batches import WorkerInput, WorkerResults
from parti_sidecar.rpc.frame_codec import forward_results, result_batch, result_frame, unpack_send
from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN, Call
from tests.parti_shard.invariants import check_router
from tests.parti_shard.router_fakes import FakeTable

MEMBERS = (1, 2, 3)
PARTITIONS = 192  # partition p begins at member p % 3 + 1
STEP_MS, TICK_MS = 5, 50
LIMITS = RouterLimits(suspect_ms=0)  # every partition counts as long served

_SHED = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, "overloaded")
_MOVED = Failure(Reason.STALE_EPOCH, Executed.NO, "revoked")


@dataclass(slots=True)
class Message(Call):
    """A call, with what the simulation needs to make and check it."""

    client: tuple[int, str] = (1, "main")  # its member and name; "deaf" never reads an answer
    request_bytes: int = 0
    reply: bytes = b""
    idempotent: bool = False
    ran: int = 0  # its position among all handlers that started, from 1

    @property
    def timely(self):
        """Allow two steps for the way to the worker and back, which the worker cannot see."""
        return self.outcome == ANSWERED and self.took_s <= self.timeout_s + 2 * STEP_MS / 1000


@dataclass(eq=False)
class Lane:
    """The messages of a worker that run one at a time, as (id, deadline, timeout, message)."""

    partition: int
    backlog: Backlog = field(default_factory=Backlog)
    waiting: deque = field(default_factory=deque)
    running: bool = False


class Worker:
    """Runs each lane's messages in order, sheds, and hands partitions over."""

    def __init__(self, cluster, router, concurrency, credits_):
        self.cluster, self.router, self.concurrency = cluster, router, concurrency
        self.lanes = {}
        self.running = []  # a heap by the time at which each handler ends
        self.revoked = {}
        self.results = WorkerResults([], [])
        router.attach_worker(
            1, "app", credits_, min(256, credits_), 0, key_order=concurrency == "key"
        )

    def step(self, now_ms):
        started = []
        while out := self.router.take_worker(1, now_ms):
            started += out.assign
            if out.deliver is not None:
                self._accept(out.deliver, now_ms)
            self.revoked.update({partition: epoch for partition, epoch, _ in out.revoke})
        while self.running and self.running[0][0] <= now_ms:
            _, item_id, deadline_ms, timeout_ms, message, lane = heapq.heappop(self.running)
            self._answer(item_id, message.reply)
            lane.backlog.ended(message.work_s * 1000, deadline_ms - now_ms, timeout_ms)
            lane.running = False
            self._start_next(lane, now_ms)
        if now_ms % 20 == 0:
            self._expire(now_ms)
        released = [(p, self.revoked.pop(p)) for p in list(self.revoked) if self._hand_over(p)]
        if started or released or self.results.ids:
            results, self.results = self.results, WorkerResults([], [])
            self.router.worker_input(1, WorkerInput(started, results, released), now_ms)

    def _accept(self, batch, now_ms):
        lanes = {}
        rows = zip(batch.ids, batch.partitions, batch.payloads, batch.timeouts_ms, strict=True)
        for item_id, partition, payload, left_ms in rows:
            message = self.cluster.messages[int(payload[:8])]
            name = {"partition": partition, "key": message.key, "free": item_id}[self.concurrency]
            if name not in self.lanes:
                self.lanes[name] = Lane(partition)
            lanes[name] = self.lanes[name]
            lanes[name].waiting.append((item_id, now_ms + left_ms, left_ms, message))
        for lane in lanes.values():
            self._start_next(lane, now_ms)

    def _start_next(self, lane, now_ms):
        waiting = lane.waiting
        while waiting and not lane.running:
            newest_ms = waiting[-1][1] - now_ms
            item_id, deadline_ms, timeout_ms, message = entry = waiting.popleft()
            if lane.backlog.refuses(deadline_ms - now_ms, timeout_ms, len(waiting), newest_ms):
                self._answer(item_id, failure=_SHED)
                continue
            assert not message.ran, f"{message} runs twice"
            message.ran, lane.running = next(self.cluster.starts), True
            ends_ms = now_ms + round(message.work_s * 1000)
            heapq.heappush(self.running, (ends_ms, *entry, lane))

    def _expire(self, now_ms):
        self.lanes = {name: lane for name, lane in self.lanes.items() if lane.running}
        for lane in self.lanes.values():
            for entry in [entry for entry in lane.waiting if entry[1] <= now_ms + 30]:
                lane.waiting.remove(entry)
                lane.backlog.missed(entry[2])
                self._answer(entry[0], failure=_SHED)

    def _hand_over(self, partition):
        """Give the partition's waiting messages back, and return whether none is running."""
        lanes = [lane for lane in self.lanes.values() if lane.partition == partition]
        for lane in lanes:
            while lane.waiting:
                self._answer(lane.waiting.popleft()[0], failure=_MOVED)
        return not any(lane.running for lane in lanes)

    def _answer(self, item_id, reply=b"", failure=None):
        if failure is not None:
            self.results.failures[len(self.results.ids)] = failure
        self.results.ids.append(item_id)
        self.results.payloads.append(reply)


class Client:
    """Drives the Python SDK's queue, as its stream does."""

    abandoned = False

    def __init__(self, cluster, router, stream, *, reads):
        self.cluster, self.router, self.stream, self.reads = cluster, router, stream, reads
        self.pending = Pending(retry=True)
        self.repeats = defaultdict(list)  # by step
        router.open_client(stream)

    def send(self, index, message):
        payload = (b"%8d" % index).ljust(message.request_bytes)
        deadline_s = message.sent_s + message.timeout_s
        parts = BY_KEY, message.key.encode(), payload, b"", message.idempotent, deadline_s, None
        try:
            self.pending.offer(Item(*parts, self, index))
        except PartiError as error:
            self.settle(index, error)

    def settle(self, index, outcome):
        message = self.cluster.messages[index]
        message.ended_s, message.outcome = self.cluster.now_ms / 1000, ANSWERED
        if isinstance(outcome, PartiError):
            message.outcome = REFUSED if outcome.executed.name == "NO" else UNKNOWN
            message.detail = outcome.reason.name

    def step(self, now_ms):
        now_s = now_ms / 1000
        while self.reads and (batch := self.router.take_client(self.stream)):
            batch.payloads = []  # copying large replies would only slow the test down
            for item, pause_s in self.pending.answer(result_frame(batch), now_s):
                self.repeats[int(now_ms + pause_s * 1000) // STEP_MS + 1].append(item)
        for item in self.repeats.pop(now_ms // STEP_MS, ()):
            self.pending.requeue(item)
        while body := self.pending.take_packed(now_s, LIMITS.client_in_flight_max):
            self.router.client_frame(self.stream, unpack_send(body), now_ms)
        if now_ms % 1_000 == 0:
            self.pending.expire(now_s)


class Cluster:
    """Sends each message at its time. `moves` are (second, partition), between members 1 and 2."""

    def __init__(self, messages, concurrency, credits_, moves, worker=Worker):
        self.messages = sorted(messages, key=lambda message: message.sent_s)
        self.moves = deque(sorted(moves))
        self.now_ms, self.starts = 0, count(1)
        self.table = FakeTable(PARTITIONS)
        self.routers = {me: Router(me, self.table, LIMITS) for me in MEMBERS}
        self.links = [(a, b) for a in MEMBERS for b in MEMBERS if a != b]
        self.workers = [worker(self, each, concurrency, credits_) for each in self.routers.values()]
        names = sorted({message.client for message in messages})
        self.clients = {
            (me, name): Client(self, self.routers[me], stream, reads="deaf" not in name)
            for stream, (me, name) in enumerate(names, 10)
        }
        for partition in range(PARTITIONS):
            self.table.grant(partition, partition % 3 + 1)
        for me, router in self.routers.items():
            router.set_lease(self.table.members[me].session, 10**9, 0)
        for origin, owner in self.links:
            self.routers[owner].open_inbound(origin, origin)
            self.routers[origin].peer_up(owner, 0)

    def run(self):
        """Run until every message has its outcome, and check that refused ones did not run (G3)."""
        unsent = deque(enumerate(self.messages))
        while unsent or any(client.pending.items_count for client in self.clients.values()):
            self.now_ms += STEP_MS
            while unsent and unsent[0][1].sent_s * 1000 <= self.now_ms:
                index, message = unsent.popleft()
                self.clients[message.client].send(index, message)
            self._step(self.now_ms)
        for message in self.messages:
            assert message.outcome != (REFUSED if message.ran else ANSWERED), message

    def _step(self, now_ms):
        for client in self.clients.values():
            client.step(now_ms)
        for origin, owner in self.links:
            while batch := self.routers[owner].take_inbound(origin):
                payloads, batch.payloads = batch.payloads, []
                batch = result_batch(forward_results(batch))
                batch.payloads = payloads
                self.routers[origin].peer_results(owner, batch, now_ms)
            while batch := self.routers[origin].take_peer(owner, now_ms):
                self.routers[owner].inbound_frame(origin, batch, now_ms)
        for worker in self.workers:
            worker.step(now_ms)
        if now_ms % TICK_MS == 0:
            self._move(now_ms)
            for router in self.routers.values():
                router.tick(now_ms)
                if now_ms % 3_000 == 0:
                    check_router(router, now_ms)

    def _move(self, now_ms):
        table, changed = self.table, []
        for me, router in self.routers.items():
            for partition, _ in router.take_released():
                table.grant(partition, 3 - me)
                changed.append(partition)
        while self.moves and self.moves[0][0] * 1000 <= now_ms:
            changed.append(self.moves.popleft()[1])
            table.revoke(changed[-1])
        for router in self.routers.values():
            router.table_changed(changed, now_ms)
