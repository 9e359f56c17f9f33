"""Report stray records: those that a broker has accepted where no partition reads.

The owner of partition 0 counts them for the whole feed. They stop nothing, because a stream may
hold the records of another application too.
"""

import asyncio
import heapq
import logging
import time
from collections.abc import Callable, Mapping

from parti.feeds import _limits as limits
from parti.feeds import _tasks as tasks
from parti.feeds._retries import describe
from parti.feeds._source import Source
from parti_common.text.listing import first_of
from parti_common.untraced import in_untraced_task

logger = logging.getLogger("parti.feeds")


def stray_text(strays: Mapping[str, int]) -> str:
    """Return the number of stray records with their first places, or "" if there are none."""
    if not strays:
        return ""
    named = [repr(place[:80]) for place in heapq.nsmallest(3, strays)]
    places = first_of(named, len(named), total=len(strays))
    return f"no partition reads {sum(strays.values())} stray records in {places}"


async def keep_counting(source: Source, report: Callable[[int | None, str], None]) -> None:
    """Report the number of stray records, or None if it is unknown, and their description."""
    took_s, warned = 0.0, False
    while True:
        pause_s = min(took_s / limits.STRAY_TIME_SHARE, limits.STRAY_PAUSE_S_MAX)
        await asyncio.sleep(max(pause_s, limits.POLL_EVERY_S))
        began_s = time.monotonic()
        try:
            async with tasks.guarded_call():
                strays = await in_untraced_task(source.stray_records())
        except Exception as error:  # noqa: BLE001 - any error of the broker's client
            logger.info("cannot count the stray records of %s: %s", source.name, describe(error))
            strays = None
        took_s = time.monotonic() - began_s
        text = stray_text(strays or {})
        if text and not warned:
            logger.warning("%s: %s", source.name, text)
        warned = bool(text)
        report(None if strays is None else sum(strays.values()), text)
