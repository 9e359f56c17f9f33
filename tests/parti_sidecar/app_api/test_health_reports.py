"""A worker's report of its health is made fit for a status, a log and a label."""

import pytest

from parti_proto import app_pb2
from parti_shard.owner.health_failover import Failure
from parti_sidecar.running.worker_health import CHECK_CHARS_MAX, PROBLEM_CHARS_MAX, failure_in


@pytest.mark.parametrize(
    ("check", "problem", "expected"),
    [
        ("database", "", None),
        ("", " \n", Failure("health check", "failed")),
        ("a\nb", "one\r\n\x1b[31mtwo", Failure("a b", "one [31mtwo")),
        ("db", "redis://u:pw@db password=pw", Failure("db", "redis://***@db password=***")),
        ("c" * 999, "p" * 99_999, Failure("c" * CHECK_CHARS_MAX, "p" * PROBLEM_CHARS_MAX)),
    ],
    ids=["pass", "blank", "control characters", "passwords", "long"],
)
def test_a_failure_is_one_short_line_without_passwords(check, problem, expected):
    assert failure_in(app_pb2.HealthReport(check=check, problem=problem)) == expected
