"""`Feed`, a source with its settings, and `FeedMessage`, the form in which handlers get records."""

from collections.abc import Awaitable, Callable
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime
from typing import Final, Literal

from parti._arguments import as_text, kind_of, whole
from parti._serving.handler import is_async
from parti._values import Message
from parti.feeds._settings import quoted_name
from parti.feeds._source import Record, Source

NAME_CHARS_MAX: Final = 250


@dataclass(slots=True)
class FeedMessage(Message):
    """A record as passed to the handler. It has no deadline, because no caller waits for a
    reply.
    """

    feed: str = ""
    slot: str = ""  # identifies the feed and partition; see `Feed.positions`
    position: str = ""
    # The number of this attempt to handle the record; each new owner counts from 1 again.
    attempt: int = 1
    # The original record, kept so that it can be stored as a dead letter.
    _record: Record | None = field(default=None, repr=False, compare=False)


@dataclass(slots=True)
class Feed:
    """A source with settings: `Worker(handle, sources=[Feed(source, start="new")])`.

    Attributes:
        source: where the records come from.
        name: the name under which positions are stored; the default is the source's.
        start: where a partition without a position begins: "first", "new", or at a time.
        dead_letters: where a record goes after `attempts` failures: a subject, stream or topic
            of the same broker, or `async def put_aside(message, error)`. Without it a record is
            retried forever, and later records wait.
        attempts: see `dead_letters`.
        positions: `async def take_over(slot, epoch)`, for exactly one effect. It raises the fence
            of a slot in the application's database and returns the position that the handler
            has stored there last, or None.
        on_gap: when the broker has deleted unread records, "stop" waits for
            `parti feeds set-position`, and "report" logs and counts that and continues.
            "stop_on_loss" stops, but only reports compaction and the deletion of single records.
        separate_keys: the feed's keys are unrelated to those of direct messages and other feeds.
            Otherwise the worker refuses a message whose key has its records in another partition.
        free_placement: publishers may put a key into any partition of the source, such as by
            round robin. Order then holds per partition of the source. Implies `separate_keys`.
    """

    source: Source
    _: KW_ONLY
    name: str = ""
    start: Literal["first", "new"] | datetime = "first"
    dead_letters: str | Callable[[FeedMessage, BaseException], Awaitable[None]] | None = None
    attempts: int = 5
    positions: Callable[[str, int], Awaitable[str | None]] | None = None
    on_gap: Literal["stop_on_loss", "report", "stop"] = "stop_on_loss"
    separate_keys: bool = False
    free_placement: bool = False

    def __post_init__(self) -> None:
        if not isinstance(self.source, Source):
            raise TypeError(f"a source must be a parti.feeds.Source, not {kind_of(self.source)}")
        name = self.name = as_text(self.name or getattr(self.source, "name", ""), "name of a feed")
        if not (0 < len(name) <= NAME_CHARS_MAX and name.isprintable()) or "/" in name:
            raise ValueError(
                f"a feed's name has 1 to {NAME_CHARS_MAX} printable characters and no slash, "
                f"unlike {quoted_name(name)}: give one with Feed(source, name=...)"
            )
        if whole(self.attempts, "number of attempts") < 1:
            raise ValueError("attempts must be at least 1")
        if self.on_gap not in ("stop_on_loss", "report", "stop"):
            raise ValueError(f"on_gap must be stop_on_loss, report or stop, not {self.on_gap!r}")
        if self.positions is not None and not is_async(self.positions):
            raise TypeError("positions must be an `async def take_over(slot, epoch)`")
        self.separate_keys = self.separate_keys or self.free_placement
        self._check_start()
        self._check_dead_letters()

    def _check_start(self) -> None:
        needs_positions = (
            self.positions or isinstance(self.start, datetime) or self.on_gap == "stop"
        )
        if needs_positions and not self.source.replayable:
            raise ValueError(
                f"{self.name} stores no records, so it can have no positions=, start time or "
                'on_gap="stop": use a stream'
            )
        if isinstance(self.start, datetime):
            if self.start.utcoffset() is None:
                raise ValueError("start needs a time zone: datetime(..., tzinfo=UTC)")
        elif self.start not in ("first", "new"):
            raise ValueError(f"start must be first, new or a datetime, not {self.start!r}")

    def _check_dead_letters(self) -> None:
        target = self.dead_letters
        if isinstance(target, str) and target:
            if type(self.source).put_aside is Source.put_aside:
                raise ValueError(f"{self.name} cannot store dead letters: give a function instead")
        elif target is not None and (isinstance(target, str) or not is_async(target)):
            raise TypeError("dead_letters must be a name or an `async def f(message, error)`")
