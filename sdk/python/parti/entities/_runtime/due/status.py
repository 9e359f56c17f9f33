"""Tells from a stored reminder or tell whether it fails, and describes its error. No I/O."""

import re
from typing import Final, Literal

import msgspec

from parti.entities import _limits as limits
from parti.entities._model.answers import RetryAfter
from parti.entities._model.wire import PLANS, Plan
from parti.entities.stores import Due
from parti.entities.stores._tell_sequences import PARKED_MS

Status = Literal["failing", "paused", "blocked", "scheduled"]

# Libraries have errors of that name too, so the name alone does not show a chosen pause.
_PAUSE: Final = re.compile(r"RetryAfter: [\d.e+]+ s(, caused by |\Z)")
_NEEDS_NEWER_CODE: Final = ("NewerArgumentsError: ", "DroppedValueError: ")
_INTERRUPTED: Final = "InterruptedCallError: "


def readable_plan(row: Due) -> Plan | None:
    """Return a row's plan, or None if it is damaged, which its own run reports."""
    try:
        plan: Plan = PLANS.unpack(row.call)
    except msgspec.DecodeError:
        return None
    return plan


def status_of(row: Due, plan: Plan) -> Status:
    """Return whether a row's last attempt failed or chose a pause, or else why it waits."""
    if row.at_ms == PARKED_MS:
        return "blocked"
    if _PAUSE.match(plan.error) and not unfinished(plan):
        return "paused"
    return "failing" if plan.failures or plan.error or unfinished(plan) else "scheduled"


def unfinished(plan: Plan) -> int:
    """Return at least how many attempts did not finish, if they may have killed a worker.

    The latest attempt may still be running, and a move may have left the first one unused.
    """
    return plan.attempts - 1 if plan.attempts > 2 else 0


def may_be_fatal(plan: Plan) -> bool:
    """Return whether a worker, or the entity host's application, keeps dying with a row.

    One attempt does not show that: any crash interrupts it, and a move may have left it unused.
    """
    return plan.attempts > 1 or (plan.failures > 1 and plan.error.startswith(_INTERRUPTED))


def keeps_failing(row: Due, plan: Plan) -> bool:
    """Return whether a row has failed for long enough to be reported."""
    if plan.error.startswith(_NEEDS_NEWER_CODE):  # its pause has reached the maximum
        return row.at_ms - plan.at_ms >= 2 * limits.DUE_WAITING_MS
    return plan.failures >= limits.DUE_FAILURES_REPORTED and status_of(row, plan) == "failing"


def summary(error: Exception) -> str:
    """Return the text that is saved as `Plan.error`."""
    text = _described(error)
    if isinstance(error, RetryAfter):
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        text = f"RetryAfter: {error.delay_ms / 1000:g} s"
        text += f", caused by {_described(cause)}" if cause is not None else ""
    data = text.encode(errors="backslashreplace")
    return data[: limits.DUE_ERROR_BYTES_MAX].decode(errors="ignore")


def _described(error: BaseException) -> str:
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - the application's `__str__`
        message = "(its text cannot be printed)"
    return f"{type(error).__name__}: {message}"
