"""Converts between the worker's health checks and their messages and texts."""

from typing import Final

from parti_common.text.passwords import reported_text
from parti_proto import admin_pb2, app_pb2
from parti_shard.member.member import Member
from parti_shard.owner.health_failover import Failure, PeerHealth
from parti_sidecar.running.member_states import member_state

CHECK_CHARS_MAX: Final = 64
PROBLEM_CHARS_MAX: Final = 250
_SEARCHED_CHARS_MAX: Final = 2_000  # for passwords


def failure_in(report: app_pb2.HealthReport) -> Failure | None:
    """Return the failure that a worker reports, fit for a status and a label; None for a pass."""
    if not report.problem:
        return None
    check = _one_line(reported_text(report.check, CHECK_CHARS_MAX)) or "health check"
    problem = _one_line(reported_text(report.problem, _SEARCHED_CHARS_MAX))
    return Failure(check, problem[:PROBLEM_CHARS_MAX] or "failed")


def _one_line(text: str) -> str:
    return " ".join("".join(each if each.isprintable() else " " for each in text).split())


def worker_health(member: Member, now_ms: int) -> admin_pb2.WorkerHealth | None:
    """Return the state of the worker's checks for the status; None if there are none."""
    health = member.router.health
    if not health.has_checks and health.given_up_for is None:
        return None
    can_own = (
        member.router.worker_attached
        and member_state(member) == "ready"
        and member.lease_remaining_ms(now_ms) > 0
    )
    answer = health.own_answer(now_ms, can_own=can_own)
    failure = health.given_up_for or health.failure
    return admin_pb2.WorkerHealth(
        check=failure.check if failure else "",
        problem=failure.problem if failure else "",
        unhealthy=answer.unhealthy,
        given_up=health.given_up_for is not None,
        returns_in_ms=health.returns_in_ms(now_ms) if health.passing_ms(now_ms) else 0,
        passing_ms=answer.passing_ms,
        quick_ms=answer.quick_ms,
    )


def peer_health(status: admin_pb2.Status | None) -> PeerHealth | None:
    """Return another member's answer. One that makes no checks is neither healthy nor unhealthy."""
    if status is None:
        return None
    health = status.worker_health
    return PeerHealth(health.passing_ms, health.quick_ms, health.unhealthy, health.check)


def unhealthy_text(health: admin_pb2.WorkerHealth) -> str:
    """Return what an unhealthy member does and why, as a phrase to follow its name."""
    reason = f"{health.check}: {health.problem}"
    if not health.given_up:
        return f"is unhealthy, but keeps its partitions until most others are healthy ({reason})"
    if health.returns_in_ms:
        wait_s = -(-health.returns_in_ms // 1000)
        return f"was unhealthy, and takes partitions again in {wait_s} s ({reason})"
    return f"is unhealthy and has given up its partitions ({reason})"
