"""The chaos checker finds each kind of violation, and has no false positives."""

from collections.abc import Sequence

from tests.process.chaos.judge import Fault, Judge, Sent, Window, message_of
from tests.process.chaos.notes import HandlerCall
from tests.process.history import Freeze, Outcome

NOW_NS = 1_000


def call(
    number: int, enter_ns: int, exit_ns: int = -1, epoch: int = 1, worker: str = "a"
) -> HandlerCall:
    ended_ns = enter_ns + 1 if exit_ns < 0 else exit_ns
    return HandlerCall(enter_ns, 7, epoch, message_of(3, number), ended_ns, worker)


def sent_as(
    number: int,
    outcome: Outcome = Outcome.ACKNOWLEDGED,
    epoch: int = 1,
    *,
    idempotent: bool = False,
) -> Sent:
    acknowledged = outcome is Outcome.ACKNOWLEDGED
    reason = "" if acknowledged else "NOT_OWNER"
    return Sent(message_of(3, number), outcome, epoch if acknowledged else 0, reason, idempotent)


def judged(*windows: tuple[Sequence[HandlerCall], Sequence[Sent]], ordered: bool = True) -> Judge:
    judge = Judge()
    if ordered:
        judge.ordered.add(3)
    for calls, sent in windows:
        judge.judge(Window(calls, sent, NOW_NS))
    return judge


def faults(
    *windows: tuple[Sequence[HandlerCall], Sequence[Sent]], ordered: bool = True
) -> list[Fault]:
    return list(judged(*windows, ordered=ordered).tally.faults.elements())


def test_a_good_history_has_no_faults() -> None:
    calls = [call(0, 10), call(1, 20), call(2, 30, epoch=2, worker="b"), call(4, 40, epoch=2)]
    sent = [
        sent_as(0),
        sent_as(1),
        sent_as(2, epoch=2),
        sent_as(3, Outcome.REFUSED),
        sent_as(4, Outcome.UNKNOWN),
    ]
    judge = judged((calls[:3], sent[:4]), ([], sent[4:]))
    assert not judge.tally.faults
    assert judge.tally.outcomes.total() == 5
    assert judge.tally.epochs == 2


def test_overlapping_calls_are_a_fault() -> None:
    assert faults(([call(0, 10, 20), call(1, 19)], [sent_as(0), sent_as(1)])) == [Fault.OVERLAP]


def test_overlapping_calls_in_different_windows_are_a_fault() -> None:
    first = ([call(0, 10, 0)], [sent_as(0)])  # still open, so it lasts until NOW_NS
    assert faults(first, ([call(1, NOW_NS - 1)], [sent_as(1)])) == [Fault.OVERLAP]


def test_a_long_call_is_not_hidden_by_a_short_one() -> None:
    calls = [call(0, 10, 50), call(1, 20, 21), call(2, 30, 31)]
    assert faults((calls, [])) == [Fault.OVERLAP, Fault.OVERLAP]


def test_a_call_of_a_killed_worker_lasts_until_its_death() -> None:
    judge = Judge()
    calls = [call(0, 10, 0), call(1, 30, epoch=2, worker="b")]
    judge.judge(Window(calls, [], NOW_NS, ended_ns={"a": 25}))
    assert not judge.tally.faults
    judge = Judge()
    judge.judge(Window(calls, [], NOW_NS, ended_ns={"a": 35}))
    assert list(judge.tally.faults) == [Fault.OVERLAP]


def test_a_frozen_worker_may_finish_late_but_its_outcomes_are_checked() -> None:
    judge = Judge()
    freeze = Freeze("a", from_ns=15, until_ns=100)
    calls = [call(0, 10, 101), call(1, 30, epoch=2, worker="b")]
    judge.judge(Window(calls, [sent_as(0, Outcome.REFUSED)], NOW_NS, freezes=[freeze]))
    assert list(judge.tally.faults) == [Fault.LIE]
    assert judge.tally.thawed == 1


def test_a_decreasing_epoch_is_a_fault() -> None:
    calls = [call(0, 10, epoch=2), call(1, 20, epoch=1)]
    assert faults((calls, [])) == [Fault.REGRESSION]
    assert faults((calls[:1], []), (calls[1:], [])) == [Fault.REGRESSION]


def test_another_worker_under_the_same_epoch_is_a_fault() -> None:
    assert faults(([call(0, 10), call(1, 20, worker="b")], [])) == [Fault.REGRESSION]


def test_an_acknowledged_message_that_did_not_run_is_a_fault() -> None:
    assert faults(([], [sent_as(0)])) == [Fault.LOST]
    assert faults(([call(0, 10, epoch=2)], [sent_as(0, epoch=1)])) == [Fault.LOST]


def test_a_refused_message_that_ran_is_a_fault_in_any_window_order() -> None:
    refused = sent_as(0, Outcome.REFUSED)
    assert faults(([call(0, 10)], [refused])) == [Fault.LIE]
    assert faults(([], [refused]), ([call(0, 10)], [])) == [Fault.LIE]
    assert faults(([call(0, 10)], []), ([], [refused])) == [Fault.LIE]


def test_a_second_execution_is_a_fault_unless_idempotent() -> None:
    calls = [call(0, 10), call(0, 20)]
    assert faults((calls, [sent_as(0)])) == [Fault.REPEAT]
    assert faults((calls[:1], [sent_as(0)]), (calls[1:], [])) == [Fault.REPEAT]
    assert faults((calls, [sent_as(0, idempotent=True)])) == []


def test_reordering_is_a_fault_only_for_ordered_senders() -> None:
    calls = [call(1, 10), call(0, 20)]
    sent = [sent_as(0, Outcome.UNKNOWN), sent_as(1)]
    assert faults((calls, sent)) == [Fault.DISORDER]
    assert faults((calls[:1], sent), (calls[1:], [])) == [Fault.DISORDER]
    assert faults((calls, sent), ordered=False) == []


def test_unknown_outcomes_may_have_run() -> None:
    unknown = [sent_as(0, Outcome.UNKNOWN), sent_as(1, Outcome.UNKNOWN)]
    judge = judged(([call(0, 10)], unknown))
    assert not judge.tally.faults
    assert judge.tally.unknown_executed == 1


def test_a_fault_is_described_with_the_preceding_calls() -> None:
    judge = judged(([call(0, 10), call(1, 20, worker="b")], []))
    assert "3:0 in partition 7 of a under epoch 1" in judge.tally.told[0]
