"""Finds a kind's stored reminders and tells by their status, for listings and repairs."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, Plan
from parti.entities._runtime.code import RefusedError
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.status import Status, status_of
from parti.entities._runtime.due.stored_rows import behind, read_spans
from parti.entities._runtime.records import LoadedEntity, until_saved
from parti.entities.stores import Due
from parti.entities.stores._tell_sequences import PARKED_MS, sequence_of

Position = tuple[str, str]  # a key and a name

_NAMED_MAX: Final = 3  # rows that the error for an ambiguous method names


@dataclass(slots=True)
class Listed:
    """A stored reminder or tell."""

    row: Due
    plan: Plan
    status: Status
    waiting: int = 0  # the tells behind a failing or paused one, up to `WAITING_COUNTED_MAX`


async def find_rows(
    common: Common, of: tuple[str, str | None], after: Position, wanted: Collection[str], count: int
) -> tuple[list[Listed], Position | None]:
    """Return about `count` rows of a kind or entity that have a wanted status, and where to go on.

    The search also ends after a bounded amount of work, so it may find nothing before its end.
    """
    (kind, key), found = of, list[Listed]()
    after, limit = max(after, (key or "", "")), count
    rows_left, bytes_left = limits.LISTING_ROWS_MAX, limits.COMMIT_BYTES_TARGET
    while len(found) < count and rows_left > 0 and bytes_left > 0:
        page = await common.ask(common.database.pending(kind, after=after, limit=limit))
        if not (rows := [row for row in page if key in (None, row.key)]):
            return found, None
        found += await _listed(common, rows, wanted)
        last, after = rows[-1], rows[-1][1:3]
        if last.at_ms == PARKED_MS and sequence_of(last.name) and "blocked" not in wanted:
            after = (last.key, sequence_of(last.name) + "~")
        rows_left -= len(rows)
        bytes_left -= sum(len(row.call) for row in rows)
        limit = min(2 * limit, limits.NAMES_PAGE_ROWS)
    return found, after


async def _listed(common: Common, rows: list[Due], wanted: Collection[str]) -> list[Listed]:
    found: list[Listed] = []
    blocker = None  # the failing or paused tell of the current sequence
    for row in rows:
        if blocker and sequence_of(row.name) == sequence_of(blocker.row.name):
            blocker.waiting += 1
        else:
            blocker = None
        if row.at_ms == PARKED_MS and "blocked" not in wanted:
            continue
        plan = PLANS.unpack(row.call)
        if (status := status_of(row, plan)) in wanted:
            found.append(Listed(row, plan, status))
            if status in ("failing", "paused") and sequence_of(row.name):
                blocker = found[-1]
    if blocker:
        span = behind(rows[-1], limits.WAITING_COUNTED_MAX - blocker.waiting)
        blocker.waiting += len((await read_spans(common, [span]))[0])
    return found


async def row_of_method(
    common: Common, loaded: LoadedEntity, method: str, *, tells_only: bool = False
) -> Due | None:
    """Return an entity's one reminder, or failing or paused tell, with a method.

    Raises RefusedError if there are several. Other tells do not count, because they may run at any
    moment or only wait for such a one.
    """
    await until_saved(loaded)
    wanted, names = ("failing", "paused", "scheduled"), dict[str, Due]()
    after: Position | None = ("", "")
    while after and len(names) <= _NAMED_MAX:
        found, after = await find_rows(common, loaded.id, after, wanted, limits.BATCH_ITEMS_MAX)
        for one in found:
            is_tell = bool(sequence_of(one.row.name))
            counts = one.status != "scheduled" if is_tell else not tells_only
            if counts and one.plan.name == method:
                names[one.row.name] = one.row
    if len(names) > 1:
        examples = ", ".join(map(repr, [*names][:_NAMED_MAX]))
        raise RefusedError(
            f"{loaded.id[0]} {loaded.id[1]!r} has several reminders or tells of the method "
            f"{method!r}, such as {examples}: name one, or use run-failing or cancel-failing"
        )
    return next(iter(names.values()), None)
