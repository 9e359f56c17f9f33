"""Checks the reminders and tells of an answer, and converts them to the runtime's stored form."""

from collections.abc import Mapping

from msgspec import Raw

from parti.entities._hosting import (
    JSON_PLAN,
    Cron,
    Plan,
    Turn,
    add_reminder,
    add_tell,
    checked_name,
    checked_span_ms,
    delay_ms,
    pack,
)
from parti_host.kinds import RemoteKind
from parti_host.lines import Reminder, Tell


def read_tell(turn: Turn, tell: Tell, kinds: Mapping[str, RemoteKind], now_ms: int) -> None:
    """Add a tell to the turn; raise ValueError if it is wrong."""
    if tell.kind not in kinds:
        raise ValueError(f"a tell names the kind {tell.kind!r}, which the manifest does not have")
    plan = Plan(_method(kinds[tell.kind], tell.method), now_ms, _wrapped(tell.args))
    add_tell(turn, tell.kind, tell.key, plan)


def read_reminder(turn: Turn, reminder: Reminder, kind: RemoteKind, now_ms: int) -> None:
    """Add the setting or cancelling of a reminder to the turn; raise ValueError if it is wrong."""
    name = checked_name(reminder.name or reminder.method or "", "name of a reminder")
    if not reminder.method:
        turn.reminders[name] = None
        return
    method, args = _method(kind, reminder.method), _wrapped(reminder.args)
    if reminder.cron or reminder.timezone:
        if not reminder.cron or reminder.at_ms or reminder.every_ms:
            raise ValueError("`timezone` needs `cron`, which excludes `at_ms` and `every_ms`")
        schedule = Cron.of(reminder.cron, reminder.timezone)
        plan = Plan("|".join((method, *schedule)), schedule.next_after(now_ms, now_ms)[1], args)
        keeps_time = True
    else:
        at_ms, every_ms = _times_ms(reminder, now_ms)
        plan = Plan(method, at_ms, args, every_ms=every_ms)
        # The SDKs of 0.15 send the default time, one period from now. They round it up.
        keeps_time = bool(every_ms) and 0 <= at_ms - now_ms - every_ms <= 1 and not reminder.restart
    add_reminder(turn, name, plan, unnamed=not reminder.name, keeps_time=keeps_time)


def _times_ms(reminder: Reminder, now_ms: int) -> tuple[int, int]:
    """Return a reminder's first time and its period, which is 0 if it runs once."""
    every_ms = checked_span_ms(reminder.every_ms or 0, "period")
    if reminder.every_ms and every_ms < 1:
        raise ValueError("the period of a reminder must be at least a millisecond")
    if reminder.at_ms is not None:
        return max(0, now_ms + delay_ms(reminder.at_ms - now_ms)), every_ms
    if not every_ms:
        raise ValueError(f"the reminder {reminder.method} needs `at_ms`, `every_ms` or `cron`")
    return now_ms + every_ms, every_ms


def _method(kind: RemoteKind, name: str) -> str:
    method = kind.methods.get(name)
    if method is None or method.shared:
        text = f"a reminder or tell names {kind.name}.{name}"
        raise ValueError(f"{text}, which the manifest does not list as a turn")
    return JSON_PLAN + name


def _wrapped(args: list[Raw] | None) -> list[Raw]:
    return [Raw(pack(bytes(one))) for one in args or ()]
