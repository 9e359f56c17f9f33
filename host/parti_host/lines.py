"""The lines of an application's response, and their assignment to the jobs of one request.

A wrong line fails only the job that it names. A line that names no waiting job is ignored.
"""

import asyncio
import re
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

import msgspec
from msgspec import Raw

from parti_host import limits
from parti_http1_client.connection import Connection, Response


class Reminder(msgspec.Struct, frozen=True):
    """A reminder that a turn sets, or cancels if it has no method."""

    name: str | None = None
    method: str | None = None
    args: list[Raw] | None = None
    at_ms: float | None = None
    every_ms: float | None = None
    cron: str | None = None
    timezone: str | None = None
    restart: bool | None = None  # the application has chosen `at_ms`, even if it is a period away


class Tell(msgspec.Struct, frozen=True):
    """A tell that a turn sends."""

    kind: str
    method: str
    key: str
    args: list[Raw] | None = None


class Line(msgspec.Struct, frozen=True):
    """The answer to one job. An empty `Raw` is a field that was left out."""

    n: int | None = None
    chunk: Raw = Raw()  # if set, the job's answer is still to come
    ok: Raw = Raw()
    undefined: bool | None = None  # `ok` is null, and stands for JavaScript's `undefined`
    error: str | None = None
    args: list[Raw] | None = None  # the arguments of the error
    rejected: bool | None = None  # the error came before the method, so it is not saved
    failed: str | None = None
    indirect: bool | None = None  # the method timed out, or failed because one of its calls did
    retry_after_ms: float | None = None  # the pause that a failed reminder or tell has chosen
    refused: str | None = None
    busy: str | None = None
    state: Raw = Raw()
    reminders: list[Reminder] | None = None
    tells: list[Tell] | None = None
    deleted: bool | None = None  # the turn deleted the entity before it made its other changes
    erased: bool | None = None  # the same, together with its reminders and the tells to it
    append: dict[str, list[Raw]] | None = None  # new entries, by log
    drop_before: dict[str, int] | None = None
    clear: list[str] | None = None  # maps
    set: dict[str, dict[str, Raw]] | None = None  # values, by map and key
    delete: dict[str, list[str]] | None = None  # keys, by map
    # By place, the undeclared fields of the saved objects that the turn has replaced.
    drops: dict[str, list[dict[str, Raw]]] | None = None
    instead: Line | None = None  # the answer that counts if all of those have their defaults

    @property
    def changes(self) -> bool:
        """Whether it asks for something that only a turn may do."""
        state = self.state and bytes(self.state) != b"null"
        asked = (state, self.reminders, self.tells, self.append, self.drop_before)
        return self.deleted or self.erased or any((*asked, self.clear, self.set, self.delete))


_decode: Final = msgspec.json.Decoder(Line).decode
_NUMBER: Final = re.compile(rb'\s*\{\s*"n"\s*:\s*(\d{1,18})')
_BUSY: Final = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)


@dataclass(slots=True, eq=False)
class Job:
    """One turn or shared call for the application."""

    fields: bytes  # the fields of its line, except `n` and `timeout_ms`
    timeout_s: float
    answer: asyncio.Future[Line]
    partition: int = 0
    # Among jobs that must run alone, the lowest rank is first: a job may wait for lower ranks.
    rank: int = 0
    number: int = 0
    deadline_s: float = 0.0
    losses: int = 0  # how often its call was sent, and the connection ended before the answer
    on_loss: Callable[[int], None] | None = None  # gets `losses` after each increase
    was_lost: bool = False  # one of the losses was of this job, so its method may have run
    ran_before: bool = False  # its subscription has just had a result, so it need not run alone
    is_due: bool = False  # it is a reminder or tell
    request: Request | None = None
    # Set for a generator turn, which travels alone. It may raise ValueError to fail the turn.
    on_chunk: Callable[[Raw], None] | None = None
    repeatable: bool = True  # False once a caller has got one of its chunks
    resumable: bool = False  # its readers can follow another run of the call

    def pass_chunk(self, chunk: Raw) -> None:
        """Pass a chunk to the caller, unless the job has ended."""
        if self.on_chunk is not None and not self.answer.done():
            try:
                self.on_chunk(chunk)
            except ValueError as error:
                self.answer.set_result(Line(failed=str(error)))

    def resolve(self, line: Line) -> None:
        """Pass the answer to the caller, unless the job has ended."""
        self.request = None
        if not self.answer.done():
            self.answer.set_result(line)


class Request(Response):
    """One `POST /parti/turns`. `on_end` gets it with its unanswered `jobs`."""

    def __init__(
        self,
        connection: Connection,
        jobs: list[Job],
        on_end: Callable[[Request], None],
        *,
        by_line: bool,
    ) -> None:
        super().__init__()
        self.acknowledges_at_once = not by_line  # a server that batches streams its response
        self.connection = connection
        self.jobs = {job.number: job for job in jobs}
        self.overdue = False  # it had no jobs left at the last sweep, but has not ended
        self._on_end = on_end
        self._streams = jobs[0].on_chunk is not None
        self._by_line = by_line or self._streams  # otherwise the body is the only job's answer
        self._rest = bytearray()
        self._skipping = False  # the current line is too long, and its job has failed
        self._stray = b""  # the start of the last line that belonged to no job
        for job in jobs:
            job.request = self

    def received(self, part: bytes) -> None:
        if self.status != HTTPStatus.OK:
            self._rest += part[: limits.EXCERPT_BYTES - len(self._rest)]
            return
        if self._by_line:
            *ends, part = part.split(b"\n")
            for end in ends:
                self._end_line(end)
        if part and not self._skipping:
            self._rest += part
            if len(self._rest) > limits.LINE_BYTES_MAX:
                self._reject(self._rest, f"has more than {limits.LINE_BYTES_MAX} bytes")
                self._rest, self._skipping = bytearray(), True

    def ended(self) -> None:
        status = self.status
        if status == HTTPStatus.OK:
            self._end_line(b"")
        if self.jobs and status not in (0, HTTPStatus.CONFLICT):
            line = self._unanswered(status)
            while self.jobs:
                self.jobs.popitem()[1].resolve(line)
        self._on_end(self)

    def _unanswered(self, status: int) -> Line:
        if status == HTTPStatus.OK:
            stray = f"; it has the line {_excerpt(self._stray)}" if self._stray else ""
            return Line(failed=f"the application's response has no answer with this `n`{stray}")
        text = f"the application answered with status {status}: {_excerpt(self._rest)}"
        return Line(busy=text) if status in _BUSY else Line(failed=text)

    def _end_line(self, data: bytes) -> None:
        if self._rest:
            data, self._rest = bytes(self._rest + data), bytearray()
        if self._skipping or not data or data.isspace():
            self._skipping = False
            return
        try:
            if not data.isascii():
                data.decode()  # `Raw` fields are not checked for UTF-8
            line = _decode(data)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            self._reject(data, f"cannot be read ({error})")
        else:
            self._resolve(line.n, line, data)

    def _reject(self, data: bytes | bytearray, why: str) -> None:
        found = _NUMBER.match(data)
        line = Line(failed=f"the application's answer {why}: {_excerpt(data)}")
        self._resolve(int(found[1]) if found else None, line, data)

    def _resolve(self, number: int | None, line: Line, data: bytes | bytearray) -> None:
        if number is None and (self._streams or not self._by_line):
            number = next(iter(self.jobs), None)
        if number is not None and number in self.jobs:
            if line.chunk and self._streams:
                self.jobs[number].pass_chunk(line.chunk)
            else:
                self.jobs.pop(number).resolve(line)
        else:
            self._stray = bytes(data[: limits.EXCERPT_BYTES])


def _excerpt(data: bytes | bytearray) -> str:
    return repr(data[: limits.EXCERPT_BYTES].decode(errors="replace"))
