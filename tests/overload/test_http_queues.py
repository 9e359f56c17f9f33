"""The queues of the gateway and of the HTTP worker under the judge, in virtual time.

The server has as many threads as the queue has places, and finishes a request even if its caller
has gone.
"""

import asyncio
import itertools
import random
from collections import defaultdict
from pathlib import Path

import pytest

from parti_gateway.context import Context
from parti_gateway.control import Settings
from parti_gateway.owner.server_limit import ServerLimit
from parti_shard.errors import Executed
from parti_shard.messages.batches import ForwardBatch, WorkerOutput
from parti_shard.state_machine.splits import Splits
from parti_sidecar.config.settings import SidecarConfig, WorkerOrder
from parti_sidecar.http_worker.answers import Answer, Verdict
from parti_sidecar.http_worker.schedule import Schedule
from tests.overload import judge
from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN, Call, arrivals_s, summary
from tests.parti_operator.virtual_time import now_ms, run_virtual

WORK_S, TIMEOUT_S, PARTITIONS = 0.1, 2.0, 64
SPLITS = Splits(PARTITIONS)


class Served:
    """Plays calls, whose keys are numbers, against the queue of a subclass."""

    def __init__(self, places):
        self.places, self.began = places, []

    async def play(self, calls):
        self.loop, self._threads = asyncio.get_running_loop(), [0.0] * self.places
        await asyncio.sleep(1)
        self._zero_s = self.loop.time()
        for call in calls:
            self.loop.call_later(call.sent_s, self.arrive, call)
            self.loop.call_later(call.sent_s + call.timeout_s, self.end, call, UNKNOWN)
        for _ in range(int(max(call.sent_s + call.timeout_s for call in calls) * 20) + 2):
            await asyncio.sleep(0.05)
            self.tick()

    def work(self, call, then):
        self.began.append(call)
        self._threads.sort()
        self._threads[0] = max(self._threads[0], self.loop.time()) + call.work_s
        self.loop.call_at(self._threads[0], then)

    def end(self, call, outcome):
        if not call.outcome:
            call.outcome, call.ended_s = outcome, self.loop.time() - self._zero_s


class End:
    def __init__(self, served, call):
        self.served, self.call, self.key = served, call, call.key.encode()
        self.expires_ms = now_ms() + int(call.timeout_s * 1000)
        self.started_ms, self.is_abandoned = 0, False

    def start(self):
        self.started_ms = now_ms()
        self.served.work(self.call, lambda: self.close(ANSWERED))

    def refuse(self, _final):
        assert not self.started_ms
        self.close(REFUSED)

    def close(self, outcome):
        self.served.end(self.call, outcome)
        self.served.limit.release(self)


class Gateway(Served):
    def __init__(self, places):
        super().__init__(places)
        settings = Settings(routes="[]", requests_max=places, wait_ms=60_000)
        self.limit = ServerLimit(Context(settings, now_ms, lambda _notice: None), End.start)

    def arrive(self, call):
        self.limit.admit(end := End(self, call))
        self.loop.call_later(call.timeout_s, end.close, UNKNOWN)

    def tick(self):
        self.limit.tick(now_ms())


class HttpWorker(Served):
    def __init__(self, places, order):
        super().__init__(places)
        given = {"worker_concurrency": places, "worker_order": WorkerOrder(order)}
        config = SidecarConfig(data_dir=Path(), worker_url="http://127.0.0.1:1", **given)
        self.schedule, self.calls = Schedule(config), []
        owned = [(partition, 1) for partition in range(PARTITIONS)]
        self.schedule.follow(WorkerOutput(assign=owned, lease_until_ms=1 << 60), SPLITS, 0)

    def arrive(self, call):
        batch = ForwardBatch(
            ids=[len(self.calls)],
            partitions=[int(call.key) % PARTITIONS],
            epochs=[1],
            keys=[call.key.encode()],
            payloads=[b""],
            timeouts_ms=[int(call.timeout_s * 1000)],
        )
        self.calls.append(call)
        self.schedule.follow(WorkerOutput(deliver=batch), SPLITS, now_ms())
        self.step()

    def tick(self):
        self.schedule.tick(now_ms())
        self.step()

    def step(self, answered=None):
        if answered is not None:
            self.schedule.ended(answered, Answer(Verdict.OK, 200, b""), now_ms())
        self.schedule.advance(now_ms())
        while (request := self.schedule.next_request(now_ms())) is not None:
            self.work(self.calls[request[0].message_id], lambda sent=request[0]: self.step(sent))
        results = self.schedule.take_input().results
        assert all(each.executed is Executed.NO for each in results.failures.values())
        for at, number in enumerate(results.ids):
            self.end(self.calls[number], REFUSED if at in results.failures else ANSWERED)


QUEUES = {
    "gateway": Gateway,
    "partition order": lambda places: HttpWorker(places, "partition"),
    "key order": lambda places: HttpWorker(places, "key"),
    "no order": lambda places: HttpWorker(places, "none"),
}
TIMES = {"constant": lambda _rng: 1.0, "varying": lambda rng: rng.expovariate(1)}


def offered(keys, per_s, from_s, until_s, times=TIMES["constant"], timeout_s=TIMEOUT_S):
    rng, names = random.Random(1), itertools.cycle(map(str, keys))
    arrivals = arrivals_s(rng, per_s, from_s, until_s)
    return [Call(next(names), at_s, timeout_s, WORK_S * times(rng)) for at_s in arrivals]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("load", "times"), [(2, "varying"), (5, "constant"), (10, "varying")])
@pytest.mark.parametrize("keys", [2, 10_000])
@pytest.mark.parametrize("queue", QUEUES)
def test_overload_leaves_the_server_useful_and_refuses_the_surplus(queue, keys, load, times):
    until_s = 10 + 40 / load
    calls = offered(range(keys), load * 2 / WORK_S, 0, until_s, TIMES[times])
    after = offered(range(keys), 1 / WORK_S, until_s, until_s + 2 * TIMEOUT_S)
    run_virtual(QUEUES[queue](2).play(calls + after))
    judge.assert_useful(calls, 2, TIMEOUT_S, until_s)
    assert all(call.timely for call in after if call.sent_s > until_s + TIMEOUT_S)


@pytest.mark.slow_cases
@pytest.mark.parametrize("queue", QUEUES)
def test_a_server_that_keeps_up_loses_no_call_and_keys_stay_in_order(queue):
    def rarely_long(rng):
        return (100 if rng.random() < 0.01 else 1) / 1.99

    calls = offered(range(50), 0.8 * 8 / WORK_S, 0, 15, rarely_long, timeout_s=15)
    calls += [Call("7", 40 + number / 1e5, 11, 0.01) for number in range(1_000)]
    run_virtual((served := QUEUES[queue](8)).play(calls))
    assert all(call.timely for call in calls), summary(calls)
    sent_s = defaultdict(list)
    for call in served.began:
        sent_s[call.key].append(call.sent_s)
    assert all(times == sorted(times) for times in sent_s.values())


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("keys", "count", "work_s"), [(16, 500, 3_600), (1, 4_500, 1)], ids=["stuck", "hot"]
)
@pytest.mark.parametrize("queue", ["gateway", "partition order", "key order", "no order"])
def test_slow_keys_do_not_delay_the_others(queue, keys, count, work_s):
    slow = [Call(str(number % keys), 2 * number / count, 7, work_s) for number in range(count)]
    control, calls = (offered(range(20, 28), 10, 1, 6) for _ in range(2))
    run_virtual(QUEUES[queue](64).play(control))
    run_virtual(QUEUES[queue](64).play(slow + calls))
    judge.assert_unharmed(calls, control)
    assert summary(slow).get(UNKNOWN, 0) <= 2 * 64


@pytest.mark.slow
@pytest.mark.parametrize(("places", "polls"), [(8, 1), (8, 3), (64, 1), (64, 20)])
@pytest.mark.parametrize("queue", ["gateway", "no order"])
def test_a_key_with_long_requests_open_gets_its_share_beside_many_keys(queue, places, polls):
    """Keys 0 and 1 make the same calls, but key 0 also holds places throughout."""
    others = [key for key in range(10_000) if key % PARTITIONS > 1]
    crowd = offered(others, 1.3 * (places - polls) / WORK_S, 0.1, 14)
    long = [Call("0", 0, 16, 15) for _ in range(polls)]
    polling, other = (offered([key], 2, 3, 13) for key in (0, 1))
    run_virtual(QUEUES[queue](places).play(long + crowd + polling + other))
    answered, expected = (sum(call.timely for call in each) for each in (polling, other))
    assert answered >= expected / 2 >= 2, (summary(polling), summary(other))


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["gateway", "no order"])
def test_busy_keys_divide_the_places_whatever_their_calls_take(queue):
    slow = offered([0, 1], 30, 0, 20, lambda _rng: 10, timeout_s=5)
    fast = offered([2], 200, 0, 20)
    run_virtual(QUEUES[queue](12).play(slow + fast))
    assert judge.used_capacity(fast, 12, 5, 20) >= 0.3, summary(fast)


@pytest.mark.parametrize(("queue", "places", "per_s"), [("gateway", 8, 2), ("no order", 64, 100)])
def test_one_stuck_key_leaves_places_to_a_busy_one(queue, places, per_s):
    stuck, calls = [Call("0", 0, 7, 3_600) for _ in range(100)], offered([1], per_s, 1, 6)
    run_virtual(QUEUES[queue](places).play(stuck + calls))
    assert all(call.timely for call in calls), summary(calls)


def test_impatient_clients_do_not_shorten_the_wait_of_others():
    calls = [Call("1", 0, 30, 1) for _ in range(10)]
    impatient = [Call("1", 2.1, 0.3, 1) for _ in range(20)]
    run_virtual(Gateway(1).play(calls + impatient))
    assert all(call.timely for call in calls), summary(calls)
