"""Each mistake fails its own check and no other, and what the protocol allows fails none."""

import pytest

from parti_cli.check_worker.checks.table import CHECKS, with_prerequisites
from tests.parti_cli.check_worker.cases import (
    HABITS,
    MESSAGES,
    MISTAKES,
    SCRIPTED,
    SKIPPED_WHEN_BUSY,
    check_worker,
    report_of,
    with_status,
)
from tests.support.repetitions import FULL_COUNTS

pytestmark = pytest.mark.timeout(300)
OPTIONS = (*MESSAGES, "--counts", "--serial", "--timeout", "5")
# These lose writes, or let a handler run beside the next epoch. The long tests have all mistakes.
GRAVE_MISTAKES = (
    "counts-the-lease-from-arrival",
    "checks-the-lease-on-arrival",
    "runs-held-messages-after-cancel",
    "releases-early-after-revoke",
    "loads-beside-a-fenced-handler",
    "drains-its-queue-without-a-lease",
    "gives-back-a-running-message",
    "keeps-its-cache-after-cancel",
)


@pytest.fixture(autouse=True)
def counters(tmp_path, monkeypatch):
    monkeypatch.setenv("COUNTERS", str(tmp_path))


def assert_only_failure(report, mistake):
    name, words = MISTAKES[mistake]
    failed = with_status(report, "failed")
    assert list(failed) == [name], failed
    assert words in failed[name]["problem"]


def test_each_check_has_a_mistake():
    assert {name for name, _ in MISTAKES.values()} == {check.name for check in CHECKS}


def marked_mistakes():
    for mistake, (check, _) in MISTAKES.items():
        marks = [] if mistake in GRAVE_MISTAKES else [pytest.mark.long]
        marks += [pytest.mark.alone] if check == "late-sidecar" else []  # it fails under load
        yield pytest.param(mistake, marks=marks)


@pytest.mark.slow
@pytest.mark.parametrize("mistake", list(marked_mistakes()))
def test_a_check_finds_its_mistake(mistake):
    name, _ = MISTAKES[mistake]
    assert_only_failure(report_of(*OPTIONS, "--only", name, *SCRIPTED, mistake), mistake)


@pytest.mark.long
@pytest.mark.alone  # it includes the check `late-sidecar`
@pytest.mark.parametrize("mistake", MISTAKES if FULL_COUNTS else GRAVE_MISTAKES[:1])
def test_a_mistake_fails_no_other_check(mistake):
    report = report_of(*OPTIONS, *SCRIPTED, mistake)
    assert_only_failure(report, mistake)
    failed = MISTAKES[mistake][0]
    for name, skipped in with_status(report, "skipped").items():
        needs_it = failed in [check.name for check in with_prerequisites([name])]
        assert needs_it or name in SKIPPED_WHEN_BUSY, skipped


@pytest.mark.slow
def test_a_correct_worker_passes_every_check():
    report = report_of(*MESSAGES, "--counts", "--serial", *SCRIPTED)
    assert list(report) == [check.name for check in CHECKS]
    assert set(report) - set(with_status(report, "passed")) <= SKIPPED_WHEN_BUSY, report


@pytest.mark.slow
def test_a_worker_may_save_only_at_revoke_and_give_back_what_it_has_rolled_back():
    only = ("--only", "given-back", "--only", "stale-cache")
    report = report_of(*OPTIONS, *only, *SCRIPTED, "saves-only-at-revoke", "rolls-back-at-revoke")
    assert with_status(report, "passed") == report


@pytest.mark.long
@pytest.mark.parametrize(
    ("mistake", "habit", "status"),
    [
        ("keeps-its-cache-after-lost", "saves-only-at-revoke", "failed"),
        ("keeps-its-cache-after-revoke", "replies-its-epoch", "skipped"),
        ("gives-back-a-running-message", "counts-only-quick-messages", "skipped"),
    ],
)
def test_no_habit_lets_a_mistake_pass(mistake, habit, status):
    name, _ = MISTAKES[mistake]
    assert report_of(*OPTIONS, "--only", name, *SCRIPTED, mistake, habit)[name]["status"] == status


@pytest.mark.slow
def test_a_worker_that_does_not_count_is_not_blamed_for_a_cache(monkeypatch):
    monkeypatch.delenv("COUNTERS")
    done = check_worker("--counts", "--only", "stale-cache", *SCRIPTED)
    assert done.returncode == 2
    assert "also replied b'ok'" in done.stderr


@pytest.mark.long
@pytest.mark.alone  # it includes the check `late-sidecar`
@pytest.mark.parametrize("habits", HABITS, ids="+".join)
def test_what_the_protocol_allows_fails_no_check(habits):
    serial = () if "runs-all-at-once" in habits else ("--serial",)
    failed = with_status(report_of(*MESSAGES, "--counts", *serial, *SCRIPTED, *habits), "failed")
    assert not failed, failed
