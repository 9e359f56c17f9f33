"""Each of the soak's checks fails a run that is otherwise good."""

import pytest

from tests.bench.soak.records import (
    DESCRIPTORS,
    DISK,
    MEMORY,
    ROWS,
    Balance,
    Deposits,
    End,
    Exit,
    Failure,
    Fault,
    Records,
    Run,
    Sample,
    Work,
)
from tests.bench.soak.verdict import NOISE, is_exact, problems


def hour(*more, unit=MEMORY, value_at=lambda _: 70):
    steady = {each: {"m1": 70} for each in NOISE}
    samples = [Sample(60 * n, steady | {unit: {"m1": value_at(n)}}, {}) for n in range(60)]
    run = Run("1.0", 3_600, has_cgroups=True)
    return Records([run, *samples, Fault("python", 100, 110), *more, End(0.5)])


@pytest.mark.parametrize("unit", [MEMORY, DESCRIPTORS, ROWS, DISK])
@pytest.mark.parametrize(
    ("value_at", "grows"),
    [
        (lambda minute: min(70 + 3 * minute, 140), False),
        (lambda minute: 70 + 8 * (minute % 5), False),
        (lambda minute: 250 if minute == 45 else 160, False),
        (lambda minute: 8 * (minute % 5) + 2 * minute, True),
        (lambda minute: 250 if minute == 25 else 2 * minute, True),
    ],
)
def test_a_leak_is_told_from_warming_up_and_from_snapshots(unit, value_at, grows):
    found = problems(hour(unit=unit, value_at=value_at))
    assert [problem.endswith(unit) for problem in found] == [True] * grows


@pytest.mark.parametrize("unit", [MEMORY, DESCRIPTORS])
def test_a_leak_of_30_in_an_hour_is_found(unit):
    assert problems(hour(unit=unit, value_at=lambda minute: 70 + minute / 2))


@pytest.mark.parametrize(
    ("record", "word"),
    [
        (Exit("m3 host", 105, "killed for memory"), "m3 host"),
        (Sample(5, {}, {"m3 sidecar": 257}), "257"),
        (Sample(5, {MEMORY: {"vanished": 70}}, {}), "vanished"),
        (Failure("python", "viewer", 98, 99, "before"), "before"),
        (Failure("python", "viewer", 111, 112, "after"), "after"),
        (Failure("gateway", "viewer", 101, 102, "elsewhere"), "elsewhere"),
        (Failure("python", "viewer", 101, 102, "another text", is_wrong=True), "another text"),
        (Fault("python", 1_000, 2_070), "30%"),
        (Work("python", "poll", 100, 89), "89"),
        (Balance("python", "told-7", 2, 14, Deposits(1, 7)), "told-7"),
    ],
)
def test_one_bad_record_fails_the_run(record, word):
    [problem] = problems(hour(record))
    assert word in problem


def test_calls_may_fail_during_a_fault():
    assert not problems(hour(*(Failure("python", "viewer", x, x + 2, "") for x in (99, 109))))


@pytest.mark.parametrize("missing", [End, Sample])
def test_an_incomplete_run_fails(missing):
    assert problems(Records(record for record in hour() if not isinstance(record, missing)))


@pytest.mark.parametrize(
    ("saved", "exact"),
    [
        ([1, 2], True),
        ([1, 2, 5], True),
        ([1, 2, 5, 6], True),
        ([1], False),
        ([1, 1], False),
        ([1, 5], False),
        ([1, 2, 2], False),
        ([1, 2, 5, 5], False),
    ],
)
def test_only_unanswered_deposits_may_be_missing(saved, exact):
    sent = Deposits(count=2, total=3, unknown=[6, 5])
    assert is_exact(Balance("python", "7", len(saved), sum(saved), sent)) == exact
