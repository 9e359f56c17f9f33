"""Mutants of the rules by which an unhealthy member gives up its partitions."""

from typing import Final

from tests.mutants.mutant import Mutant

_RULES: Final = "parti_shard/owner/health_failover.py"
_TEST: Final = "tests/parti_shard/owner/test_health_failover.py::test_"

HEALTH: Final = (
    Mutant(
        "failover-without-a-healthy-majority",
        "partitions pile up on the few members that still pass",
        _RULES,
        "HealthFailover.answered",
        "if 2 * sum(self._is_healthy(each, now_ms) for each in answers) > len(answers):",
        "if any(self._is_healthy(each, now_ms) for each in answers):",
        (_TEST + "a_member_gives_up_only_if_most_others_are_healthy",),
    ),
    Mutant(
        "failover-of-a-busy-member",
        "a hot key makes one healthy member after another fail over",
        _RULES,
        "HealthFailover._has_lasted",
        "return not is_busy or self.failing_ms(now_ms) >= BUSY_MS",
        "return True",
        (_TEST + "only_a_late_function_gets_more_time_while_calls_succeed",),
    ),
    Mutant(
        "failover-delayed-by-reads",
        "reads from memory delay the failover from a lost database",
        _RULES,
        "HealthFailover._has_lasted",
        'self.failure.check == "health check"',
        "True",
        (_TEST + "only_a_late_function_gets_more_time_while_calls_succeed",),
    ),
    Mutant(
        "failover-keeps-restarted-members-idle",
        "restarts in a common outage leave all partitions on one member",
        _RULES,
        "HealthFailover.answered",
        "elif self._is_untried and self._is_common(answers, now_ms):",
        "elif False:",
        (_TEST + "a_new_member_takes_its_share_if_most_others_fail_the_same_check",),
    ),
)
