"""Find the records of a stream whose subjects no partition reads, and layouts that read none."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from parti.feeds import SourceError
from parti.feeds import _limits as limits
from parti.nats._layout import Layout
from parti.nats._server import Server
from parti.nats._subjects import overlap

_SUBJECT_BYTES_MAX: Final = 4_096  # the server's default `max_control_line`
_SUBJECT_BYTES_MIN: Final = 16  # a short subject with its count, as a list has it
_PAST_THE_END: Final = (1 << 31) - 1
_GROWTH: Final = 16  # from one list of subjects to the next


async def subjects_of(server: Server, pattern: str = ">") -> tuple[Mapping[str, int], bool]:
    """Return the number of records of matching subjects, and whether these are all subjects.

    A reply above `max_payload` closes the connection of a leaf node, for all of its clients. A
    request has an offset but no limit, so this lists ever more of the last subjects, while the
    longest one so far shows that they fill at most half of a message.
    """

    async def listed_from(offset: int) -> dict[str, Any]:
        return await server.call("STREAM.INFO", {"subjects_filter": pattern, "offset": offset})

    room_bytes = (await server.client()).max_payload // 2
    total = (await listed_from(_PAST_THE_END))["total"]
    subjects: dict[str, int] = {}
    asked, fitting = 0, max(1, room_bytes // _SUBJECT_BYTES_MAX)
    while asked < min(fitting, total):
        asked = min(fitting, total)
        subjects = (await listed_from(total - asked))["state"].get("subjects") or {}
        longest_bytes = max(map(len, map(msgspec.json.encode, subjects.items())), default=1)
        fitting = min(room_bytes // longest_bytes, asked * _GROWTH)
    return subjects, len(subjects) >= total


async def strays_of(
    server: Server, layout: Layout, state: Mapping[str, Any]
) -> dict[str, int] | None:
    """Return the number of stray records by subject, or None if it is unknown.

    The server sorts all matching subjects for each list, and publishers wait meanwhile. So in a
    large stream only the subjects that have missed the transform are listed, if a pattern can tell
    them from the others. Without such a pattern, all are listed as long as they may fit a message.
    """
    template, complete = layout.template, False
    subjects: Mapping[str, int] = {}
    fitting = (await server.client()).max_payload // 2 // _SUBJECT_BYTES_MIN
    most = limits.STRAY_TRANSFORMED_MAX if template.shows_transform else limits.STRAY_NAMES_MAX
    if state.get("num_subjects", 0) <= min(most, fitting):
        subjects, complete = await subjects_of(server)
    if not complete and template.shows_transform:
        untransformed, _ = await subjects_of(server, template.subjects)
        subjects = {**subjects, **untransformed}
    read = set(map(str, range(layout.partitions)))
    found = {one: n for one, n in subjects.items() if template.partition_in(one) not in read}
    return found if found or complete else None


async def reads_nothing(server: Server, layout: Layout, config: Mapping[str, Any]) -> bool:
    """Return whether a stream neither captures nor holds any subject of a layout."""
    if any(config.get(origin) for origin in ("sources", "mirror", "subject_transform")):
        return False  # these store other subjects than the stream captures
    wanted = layout.template.filter("*")
    if any(overlap(one, wanted) for one in config.get("subjects") or ()):
        return False
    return not (await subjects_of(server, wanted))[0]


async def check_subjects(server: Server, layout: Layout, config: Mapping[str, Any]) -> None:
    """Raise SourceError if a feed with this layout could never get a record."""
    if await reads_nothing(server, layout, config):
        raise SourceError(
            f"{layout.template.text} matches no subject of stream {server.stream}, which has "
            f"{', '.join(config.get('subjects') or ['none'])}: correct the template or the stream"
        )
