"""An application that crashes, hangs, is absent, or answers wrongly."""

import asyncio
import itertools
from asyncio import ensure_future, gather

import pytest

import parti
from parti.testing import FakeSidecar
from parti_host import application, limits
from parti_host.code import without_traceback
from parti_host.lines import Job
from parti_host.manifest import read_manifest
from parti_host.settings import read_settings
from parti_http1_client.dialling import Endpoint
from tests.parti.entities.kinds import GATES, Log, lines_of
from tests.parti_host.application import call, plain
from tests.parti_host.hosted import Hosted
from tests.parti_host.inspection_helpers import rows
from tests.parti_host.restarts import restart_slowly
from tests.support.waiting import until

KEYS = [f"k{number}" for number in range(20)]
batched_or_not = pytest.mark.parametrize("app", [1, 64], indirect=True)


def poison(app, line: str = "poison") -> None:
    """Make the application crash whenever it shall add this line."""

    async def add(turn, given="x"):
        if given == line:
            app.crash()
            await asyncio.Event().wait()
        return await app.add(turn, given)

    app.turns["add"] = add


@batched_or_not
async def test_a_slow_turn_delays_no_neighbor(box, app):
    slow = ensure_future(box.entity(Log, "slow").add_slowly("g"))
    assert await gather(*(box.entity(Log, key).add() for key in KEYS)) == [1] * len(KEYS)
    GATES["g"].open.set()
    assert await slow == 1
    assert max(map(len, app.requests)) <= app.batch


@batched_or_not
async def test_a_turn_that_a_crash_interrupts_counts_once(box, app):
    turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await until(lambda: len(app.seen) == 1)
    app.crash()
    await until(lambda: len(app.seen) == 2)
    GATES["g"].open.set()
    assert await turn == 1
    assert (box.host.counts.lost_turns, box.host.counts.attaches) == (1, 1)


@pytest.mark.parametrize("is_cut_off", [False, True])
async def test_a_lost_turn_is_not_sent_again_without_a_lease(box, app, is_cut_off):
    turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await until(lambda: len(app.seen) == 1)
    application, partition = box.host.application, box.sidecar.partition_of("a")
    box.sidecar.set_lease(-1)
    await until(lambda: not box.worker._has_lease())
    app.crash()
    await until(lambda: box.host.counts.lost_turns and application.is_up)
    await asyncio.sleep(0.05)  # time for a mistake
    assert len(app.seen) == 1
    GATES["g"].open.set()
    if is_cut_off:
        box.sidecar.cut_off(partition)
    box.sidecar.set_lease(60_000)
    if is_cut_off:
        await box.sidecar.assign(partition)
    assert await turn == 1
    assert len(app.seen) == 2


@pytest.mark.slow
async def test_long_turns_that_a_crash_interrupts_do_not_wait_for_each_other(box, app, monkeypatch):
    monkeypatch.setattr(limits, "ALONE_S", 0.01)
    turns = gather(*(box.entity(Log, key).add_slowly("g") for key in KEYS))
    await until(lambda: len(app.seen) == len(KEYS))
    app.crash()
    await until(lambda: len(app.seen) == 2 * len(KEYS))
    GATES["g"].open.set()
    assert await turns == [1] * len(KEYS)


@pytest.mark.slow
async def test_many_short_turns_that_a_crash_interrupts_soon_run_together(box, app, monkeypatch):
    """Each turn ends before the next one would have to start beside it."""
    monkeypatch.setattr(limits, "ALONE_S", 0.1)
    running, most = set(), []

    async def add(turn, given):
        await GATES["g"].open.wait()
        running.add(given)
        most.append(len(running))
        await asyncio.sleep(0.03)
        running.remove(given)
        return await app.add(turn, given)

    app.turns["add"] = add
    turns = gather(*(box.entity(Log, str(number)).add(str(number)) for number in range(100)))
    await until(lambda: len(app.seen) == 100)
    app.crash()
    await until(lambda: len(app.seen) > 100)
    GATES["g"].open.set()
    assert await turns == [1] * 100
    assert most.count(1) < 30


async def test_a_poison_call_fails_alone(box, app):
    poison(app)
    turns = (box.entity(Log, key).add_slowly("g") for key in KEYS)
    innocent = gather(*turns, return_exceptions=True)
    await until(lambda: len(app.seen) == len(KEYS))
    deadly = ensure_future(box.entity(Log, "bad").add("poison"))
    await until(lambda: box.host.counts.lost_turns >= len(KEYS) + 2)
    GATES["g"].open.set()
    with pytest.raises(parti.HandlerFailed, match="broke 2 times"):
        await deadly
    assert await innocent == [1] * len(KEYS)
    assert await lines_of(box, ["bad"]) == [[]]


@pytest.mark.parametrize(
    ("answer", "pauses_s", "logged"),
    [
        ({"error": "Declined", "args": [7]}, [1, 2], '["Declined",[7]]'),
        ({"failed": "throttled", "retry_after_ms": 9_999.5}, [10, 10], ""),
    ],
)
async def test_a_tell_that_is_not_ok_is_retried_with_its_attempt(
    box, app, caplog, answer, pauses_s, logged
):
    tells = [{"kind": "Log", "method": x, "key": "b", "args": [answer]} for x in ("answer", "add")]
    await call(app.url, "Log.answer", "a", {"ok": 0, "tells": tells})
    await box.advance()
    for pause_s in pauses_s:
        await box.advance(pause_s - 0.5)
        await box.advance(0.5)
    seen = [(x["now_ms"], x.get("attempt")) for x in app.seen if x["key"] == "b"]
    times_s = itertools.accumulate(pauses_s, initial=0)
    assert seen == [(seen[0][0] + 1000 * x, y) for x, y in zip(times_s, (None, 2, 3), strict=True)]
    assert box.worker.entity_counts.due_failures == 3 * bool(logged)
    assert (logged in caplog.text, "runs again" in caplog.text) == (True, bool(logged))


@pytest.mark.slow_cases
@pytest.mark.parametrize("text", ["expired", "RetryAfter", "RetryAfter: 5000 ms"])
async def test_the_text_of_a_chosen_pause_is_listed_as_its_cause(box, app, text):
    tell = {"kind": "Log", "method": "answer", "key": "b"}
    tell["args"] = [{"failed": text, "retry_after_ms": 5_000}]
    await call(app.url, "Log.answer", "a", {"ok": 0, "tells": [tell]})
    await box.advance()
    (row,) = await rows(box, "reminders", "Log")
    assert (row["status"], row["sender"]) == ("paused", ["Log", "a"])
    assert row["error"].endswith(": expired" if text == "expired" else ": 5 s")


async def test_a_call_ignores_a_chosen_pause(box, app):
    got = await call(app.url, "Log.answer", "a", {"failed": "throttled", "retry_after_ms": 5})
    assert (got.status, "throttled" in got.body["message"]) == (502, True)


async def test_a_poison_reminder_backs_off_and_runs_once_it_is_harmless(box, app):
    poison(app)
    await box.entity(Log, "a").add_later("poison", 10)
    await box.advance(10)
    assert (box.worker.entity_counts.due_failures, box.host.counts.lost_turns) == (1, 2)
    assert await box.entity(Log, "a").add() == 1
    app.turns["add"] = app.add
    await box.advance(1)
    assert await lines_of(box, ["a"]) == [["x", "poison"]]


async def test_a_reminder_that_ends_the_application_for_good_backs_off(box, app, monkeypatch):
    monkeypatch.setattr(limits, "PROBE_EVERY_S", 0.01)
    counts = box.worker.entity_counts
    reminder = {"method": "add_slowly", "args": ["g"], "at_ms": 0}
    await call(app.url, "Log.answer", "a", {"ok": 0, "reminders": [reminder]})
    await GATES["g"].reached.wait()
    app.manifest_status = 500
    app.crash()
    await until(lambda: box.host.worker is None)
    assert counts.due_failures == 1


async def test_calls_wait_for_an_application_that_restarts(box, app):
    await app.stop()
    calls = gather(*map(box.entity(Log, "a").add, "123"))
    await until(lambda: not box.host.application.is_up)
    await app.start()
    assert await calls == [1, 2, 3]
    assert box.host.counts.attaches == 1


@pytest.fixture
def closing_within_ms(monkeypatch) -> list[int]:
    """The time that the host grants its moves, for each request to close that it has sent."""
    sent, take = [], FakeSidecar.worker_said

    def record(self, worker, frame):
        if frame.closing:
            sent.append(frame.closing_within_ms)
        take(self, worker, frame)

    monkeypatch.setattr(FakeSidecar, "worker_said", record)
    return sent


@pytest.mark.parametrize("grace_s", [0.001])
async def test_no_move_waits_for_the_calls_of_a_dead_application(box, app, closing_within_ms):
    await app.stop()
    await until(lambda: box.host.worker is None)
    assert closing_within_ms == [1]


@pytest.mark.parametrize("grace_s", [0])
@pytest.mark.parametrize("keeps_suspects", [False, True])
async def test_by_default_the_host_waits_only_if_the_cluster_confines_nothing(
    box, app, monkeypatch, keeps_suspects
):
    crashes, take = [], FakeSidecar.worker_said

    def record(self, worker, frame):
        if frame.HasField("crash"):
            crashes.append(list(frame.crash.partitions))
        take(self, worker, frame)

    monkeypatch.setattr(FakeSidecar, "worker_said", record)
    monkeypatch.setattr(limits, "RESTART_S", 3_600 if keeps_suspects else 0.3)
    box.host.worker._ownership.sidecar_keeps_suspects = keeps_suspects
    turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await until(lambda: app.seen)
    began_s = asyncio.get_running_loop().time()
    await app.stop()
    await until(lambda: box.host.worker is None)
    assert keeps_suspects or asyncio.get_running_loop().time() - began_s >= 0.3
    assert crashes == [[parti.partition_of("a", box.sidecar.partitions)]]
    turn.cancel()


@pytest.mark.parametrize("grace_s", [0.001])
async def test_a_stopping_host_waits_only_while_its_application_lives(box, app, closing_within_ms):
    turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await until(lambda: app.seen)
    box.host.stop()
    await until(lambda: closing_within_ms)
    assert closing_within_ms == [5_000]
    await app.stop()
    await until(lambda: box.host.worker is None)
    assert closing_within_ms == [5_000, 1]
    turn.cancel()


@pytest.mark.parametrize("grace_s", [0.001])
async def test_partitions_leave_an_absent_application_and_return(box, app):
    await app.stop()
    turn = ensure_future(box.entity(Log, "a").add())
    await until(lambda: box.host.worker is None)
    assert not box.host.is_ready
    await app.start()
    assert await turn == 1


@pytest.mark.slow
@pytest.mark.parametrize("grace_s", [0.001])
async def test_a_host_that_was_ready_attaches_again_during_a_database_outage(box, app, store):
    store.away = True
    await app.stop()
    await until(lambda: box.host.worker is None)
    await app.start()
    await until(lambda: box.host.counts.attaches >= 2 and box.host.is_ready)
    store.away = False


@pytest.mark.slow
async def test_changed_kinds_wait_for_the_database_to_check_their_names(box, app, store):
    store.away = True
    app.version = 2
    await until(lambda: box.host.counts.attaches == 2 and box.host.worker._health.problem)
    assert not box.host.is_ready
    store.away = False
    await until(lambda: box.host.is_ready)


async def freeze(box, monkeypatch) -> None:
    """Let every probe time out from now on, and wait for twice as many as the host allows."""
    probes = []

    async def silent(endpoint, _secret):
        probes.append(endpoint)
        raise TimeoutError

    monkeypatch.setattr(application, "fetch_manifest", silent)
    await until(lambda: len(probes) > 2 * limits.PROBE_FAILURES_MAX or box.host.counts.attaches > 1)


@pytest.mark.slow
async def test_a_silent_application_is_given_up_after_the_sidecars_silence(box, monkeypatch):
    monkeypatch.setattr(limits, "PROBE_EVERY_S", 0.01)
    box.worker._ownership.sidecar_silence_s = 3_600
    await freeze(box, monkeypatch)
    assert box.host.counts.attaches == 1
    box.worker._ownership.sidecar_silence_s = 0.01
    await until(lambda: box.host.counts.attaches > 1)


@pytest.mark.slow
async def test_a_turn_that_blocks_the_application_runs_once(box, app, monkeypatch):
    monkeypatch.setattr(limits, "PROBE_EVERY_S", 0.01)
    turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    await freeze(box, monkeypatch)
    GATES["g"].open.set()
    assert (await turn, len(app.seen)) == (1, 1)


@pytest.mark.slow
async def test_a_silent_application_is_given_up_when_its_turn_has_timed_out(app, monkeypatch):
    monkeypatch.setattr(limits, "PROBE_EVERY_S", 0.01)
    async with Hosted(app, turn_timeout=0.5) as box:
        turn = ensure_future(box.entity(Log, "a").add_slowly("g"))
        await GATES["g"].reached.wait()
        await freeze(box, monkeypatch)
        await until(lambda: box.host.counts.attaches > 1)
        await gather(turn, return_exceptions=True)


@pytest.mark.slow_cases
@pytest.mark.parametrize("method", ["add", "read"])
async def test_deaths_count_with_the_call_across_slow_restarts(
    box, app, monkeypatch, caplog, method
):
    restart_slowly(box, app, monkeypatch, method)
    got = await call(app.url, f"Log.{method}", "bad", timeout_ms=100_000)
    assert (got.status, len(app.seen)) == (504, 2)
    assert "broke 2 times" in got.body["message"]
    logged = [x.parti_values for x in caplog.records if "killing" in x.message]
    assert logged[-1] == {"kind": "Log", "method": method, "key": "bad", "deaths": 2}
    await box.attached(3)


async def test_a_repeat_of_a_fatal_call_gets_one_attempt_and_may_succeed(box, app):
    poison(app)
    for seen in (2, 3):
        got = await call(app.url, "Log.add", "a", "poison", id="1")
        assert (got.status, len(app.seen)) == (502, seen)
    assert box.worker.entity_counts.crashes == 2
    app.turns["add"] = app.add
    assert (await call(app.url, "Log.add", "a", "poison", id="1")).body == 1


@pytest.mark.parametrize("then", ["refused", "busy"])
async def test_a_lost_turn_is_never_reported_as_not_executed(box, app, then):
    turn = ensure_future(call(app.url, "Log.add_slowly", "a", "g", timeout_ms=2_000))
    await GATES["g"].reached.wait()

    async def decline(*_):
        return {then: "no longer"}

    app.turns["add_slowly"] = decline
    app.crash()
    assert (await turn).status == 504


async def test_a_failed_method_is_logged_in_one_line_with_its_key(box, app, caplog):
    caplog.handler.addFilter(without_traceback)
    try:
        assert (await call(app.url, "Log.answer", "k7", {"failed": "oops"})).status == 502
    finally:
        caplog.handler.removeFilter(without_traceback)
    (record,) = [x for x in caplog.records if "oops" in x.message]
    assert (record.exc_info, "'k7', Log.answer" in record.message) == (None, True)


@pytest.mark.parametrize("why", ["not a number", "Log.answer: not a number"])
async def test_a_refusal_names_its_method_once(box, app, why):
    refusal = await call(app.url, "Log.answer", "a", {"refused": why})
    assert (refusal.status, refusal.body["message"]) == (400, "Log.answer: not a number")


async def test_a_lost_shared_call_is_never_reported_as_not_executed(box, app):
    chain = ensure_future(call(app.url, "Log.chain", "a", ["b"], "g"))
    await GATES["g"].reached.wait()

    async def refuse(*_):
        return {"refused": "no longer"}

    app.shared["chain"] = refuse
    app.crash()
    assert (await chain).status == 504


async def test_a_turn_that_times_out_fails_and_the_host_hangs_up(app):
    async with Hosted(app, turn_timeout=0.5) as box:
        with pytest.raises(parti.HandlerFailed, match=r"within 0\.5 s"):
            await box.entity(Log, "a").add_slowly("g")
        await until(lambda: app.hangups == len(app.seen))
        assert await box._options["store"].keys("Log") == []


async def test_each_job_times_out_at_its_own_deadline(box, app):
    def job(timeout_s):
        fields = b'"method":"add_slowly","args":["g"],"state":null'
        future = asyncio.get_running_loop().create_future()
        return ensure_future(box.host.application.run(Job(fields, timeout_s, future)))

    patient, later, sooner = job(3_600), job(0.2), job(0.05)
    assert "within 0.05 s" in (await sooner).failed
    assert (await sooner).indirect, "a timeout must not hold a release"
    assert "within 0.2 s" in (await later).failed
    GATES["g"].open.set()
    assert bytes((await patient).ok) == b"1"


async def test_a_late_or_doubled_answer_is_ignored(box, app):
    async def thrice(turn, _line):
        earlier = b'{"n":%d,"ok":0,"state":{"lines":["late"]}}\n' % (turn["n"] - 1)
        return earlier + b"\n".join(b'{"n":%d,"ok":%d}' % (turn["n"], ok) for ok in (7, 8))

    assert await box.entity(Log, "a").add() == 1
    app.turns["add"] = thrice
    assert await box.entity(Log, "a").add("y") == 7
    assert await lines_of(box, ["a"]) == [["x"]]


WRONG_LINES = {
    "cannot be read": b'"ok":tru}',
    "truncated": b'"ok":1,"state":{',
    "ud800": rb'"ok":1,"state":{"lines":["\ud800"]}}',
    "utf-8": b'"ok":1,"state":{"lines":["\xff"]}}',
    "exactly one of": b'"state":{}}',
    "exactly one of ok": b'"ok":1,"failed":"both"}',
    "must be a JSON object": b'"ok":1,"state":[]}',
    "state has 1048": b'"ok":1,"state":{"a":"%b"}}' % (b"x" * (1 << 20)),
    "largest field is 'b'": b'"ok":1,"state":{"a":1,"b":"%b","c":2}}' % (b"x" * (1 << 20)),
    "answer has 1048": b'"ok":"%b"}' % (b"x" * (1 << 20)),
    "has more than": b'"ok":"%b"}' % (b"x" * (3 << 20)),
    "kind 'Nope'": b'"ok":1,"state":{},"tells":[{"kind":"Nope","method":"add","key":"b"}]}',
    "Log.read, which": b'"ok":1,"tells":[{"kind":"Log","method":"read","key":"b"}]}',
    "character NUL": rb'"ok":1,"tells":[{"kind":"Log","method":"add","key":"\u0000"}]}',
    "needs `at_ms`": b'"ok":1,"reminders":[{"method":"add"}]}',
    "1,000 years": b'"ok":1,"reminders":[{"method":"add","at_ms":1e300}]}',
    "at least a millisecond": b'"ok":1,"reminders":[{"method":"add","every_ms":-1}]}',
    "needs a `timezone`": b'"ok":1,"reminders":[{"method":"add","cron":"0 9 * * *"}]}',
}


async def test_a_wrong_line_fails_only_its_own_turn(box, app, monkeypatch):
    async def add(turn, line="x"):
        if line in WRONG_LINES:
            return b'{"n":%d,%b' % (turn["n"], WRONG_LINES[line])
        return await app.add(turn, line)

    monkeypatch.setattr(limits, "LINE_BYTES_MAX", 2 << 20)
    app.turns["add"] = add
    lines = [*WRONG_LINES, "good"]
    calls = (box.entity(Log, line).add(line) for line in lines)
    *errors, good = await gather(*calls, return_exceptions=True)
    for cause, error in zip(WRONG_LINES, errors, strict=True):
        assert isinstance(error, parti.HandlerFailed), cause
        assert cause in str(error)
    assert good == 1
    assert await box._options["store"].keys("Log") == ["good"]


async def test_a_large_state_is_logged_once_with_its_field(box, app, caplog):
    for letter in "xy":
        await box.entity(Log, "a").add(letter * 70_000)
    (warning,) = caplog.messages
    assert "largest field is 'lines'" in warning


@pytest.mark.parametrize(
    ("response", "cause"),
    [(plain(500, b"oops"), "status 500: 'oops'"), (plain(200, b"<html>"), "the line '<html>'")],
)
async def test_a_response_without_answers_fails_the_turn(box, app, response, cause):
    app.response = response
    with pytest.raises(parti.HandlerFailed, match=cause):
        await box.entity(Log, "a").add()


@pytest.mark.parametrize("response", [plain(503), b"no HTTP\r\n\r\n"])
async def test_a_turn_is_repeated_after_a_refusal_or_a_broken_response(box, app, response):
    app.response = response
    assert await box.entity(Log, "a").add() == 1


async def test_a_shared_method_cannot_change_the_state(box, app):
    app.shared["read"] = app.add
    with pytest.raises(parti.HandlerFailed, match="only a turn can change"):
        await box.entity(Log, "a").read()


@pytest.mark.parametrize(
    ("kinds", "cause"),
    [
        ('{"A":{"methods":{}}},"protocol":4', "protocol 4"),
        ('{"A":{"methods":{},"maps":["a"]}},"protocol":2', "say protocol 3"),
        ('{"A":{"methods":{},"logs":["a"],"maps":["a"]}},"protocol":3', "'a' twice"),
        ('{"A":{"methods":{},"maps":["a.b"]}},"protocol":3', "has a dot"),
        ('{"A":{"methods":{},"logs":["a"]}}', "say protocol 2"),
        ('{"A":{"methods":{},"logs":["a","a"]}},"protocol":2', "'a' twice"),
        ('{"A":{"methods":{},"logs":["a"],"version":1073741824}},"protocol":2', "below 1073741824"),
        ('{"A":{"methods":{"a":"turn"},"resumable":{"a":{}}}},"protocol":2', "A.a is resumable"),
        (
            '{"A":{"methods":{"a":"stream"},"resumable":{"a":{"on_cancel":"b"}}}},"protocol":2',
            "A.b",
        ),
        ("{}", "length >= 1"),
        ('{"A":{"methods":{"a.b":"turn"}}}', "'a.b'"),
        ('{"A":{"methods":{"a":"Turn"}}}', "'Turn'"),
        (r'{"A":{"methods":{}}},"digest":"a\r\nb: c"', "digest"),
    ],
)
def test_a_wrong_manifest_is_refused_with_its_cause(kinds, cause):
    with pytest.raises(ValueError, match=cause):
        read_manifest(b'{"protocol":1,"kinds":%b}' % kinds.encode())


def test_settings_accept_units_and_name_the_variable_that_is_wrong(tmp_path):
    good = {"APP_URL": "http://localhost:80/", "STORE": f"sqlite:///{tmp_path}/a.db"}

    def read(**more):
        return read_settings({f"PARTI_HOST_{x}": y for x, y in (good | more).items()})

    assert read().app_url == Endpoint("localhost", 80)
    options = read(TURN_TIMEOUT_MS="2 s", AWAKE_MAX="0").options
    assert (options["turn_timeout"], options["awake_max"], options["sleep_after"]) == (2, 0, 300)
    wrong = {"APP_URL": "https://localhost:80", "STORE": "", "REMEMBER_CALLS_MS": "5"}
    for name, value in wrong.items():
        with pytest.raises(ValueError, match=f"PARTI_HOST_{name}"):
            read(**{name: value}).open_store()
