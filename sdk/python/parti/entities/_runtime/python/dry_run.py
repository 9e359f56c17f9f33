"""Reads all saved entities, entries, reminders and tells with an application's new classes.

It runs the code that a worker runs when it loads them, including `upgrade`, but no method. Equal
findings are counted together, so its memory does not grow with the database.
"""

from __future__ import annotations

import contextlib
import re
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Final

import msgspec

from parti.entities._model.entity import Entity
from parti.entities._model.kinds import NAME_ATTRIBUTE, Kind, kind_for
from parti.entities._model.logs import Bounds, Entry
from parti.entities._model.saved_fields import SavedFields, take_lists
from parti.entities._model.values.codec import VALUE_ERRORS, Codec, Forms
from parti.entities._model.values.decoding import Builder
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.wire import PLANS
from parti.entities._runtime.code import target_of
from parti.entities._runtime.logs import (
    DELETE_ENTRIES,
    ENTRY_KIND,
    Row,
    check_logs,
)
from parti.entities.stores import Due, Saved
from parti.entities.stores._scan import Scan

FAILS: Final = "fails"
_AMBIGUOUS: Final = "ambiguous"
_NOT_READ: Final = "not read"
_CHANGES: Final = "changes"
_ORDER: Final = (FAILS, _AMBIGUOUS, _NOT_READ, _CHANGES)
_FINDINGS_MAX: Final = 100  # of each verdict; further ones are only counted
_PROGRESS_EVERY_S: Final = 5.0
_VARYING: Final = re.compile(r"\d+|'[^']*'")  # positions and values, which differ between rows


class DryRun:
    """One check of a database against the entity classes that a module defines or imports."""

    def __init__(self, module: ModuleType, on_progress: Callable[[str], None]) -> None:
        self._classes: dict[str, set[type]] = {}
        for cls in vars(module).values():
            if isinstance(cls, type) and Entity in cls.__mro__[1:]:
                self._classes.setdefault(getattr(cls, NAME_ATTRIBUTE), set()).add(cls)
        if not self._classes:
            raise LookupError(f"{module.__name__} defines or imports no subclass of parti.Entity")
        self._on_progress = on_progress
        self._progress_at = time.monotonic() + _PROGRESS_EVERY_S
        self._read = Counter({"entities": 0, "entries": 0, "reminders and tells": 0})
        # For each verdict, the findings by their text without its varying parts.
        self._counts: dict[str, Counter[str]] = {verdict: Counter() for verdict in _ORDER}
        self._examples: dict[tuple[str, str], tuple[str, str]] = {}  # the first text and row

    async def read_all(self, scan: Scan) -> None:
        """Read every row of the database, and note the findings."""
        async for name in scan.kinds():
            if name in self._classes:
                kind = self._kind(name)
                async for key, saved in scan.states(name):
                    await self._entity(scan, kind, key, saved)
            elif name != ENTRY_KIND:
                self._note(_NOT_READ, f"all entities of the kind {name}, which has no class", "")
        async for row in scan.due():
            self._count("reminders and tells")
            self._due(row)

    def has(self, verdict: str) -> bool:
        """Return whether there is a finding with this verdict."""
        return bool(self._counts[verdict])

    def report(self) -> Iterator[str]:
        """Yield a line for each finding, the most serious ones first, and then a summary."""
        for verdict, counts in self._counts.items():
            for group, count in counts.items():
                text, row = self._examples[verdict, group]
                where = f" ({count} of them, such as {row})" if count > 1 else f" ({row})"
                line = f"{verdict}: {text}{where if row else ''}"
                yield "".join(x if x.isprintable() else ascii(x)[1:-1] for x in line)
        yield f"{self._progress()}; {self._counts[FAILS].total()} failed"

    def _kind(self, name: str) -> Kind:
        if len(classes := self._classes[name]) > 1:
            names = " and ".join(sorted(cls.__name__ for cls in classes))
            raise LookupError(f"{names} are both called {name}: use a module with only one of them")
        return kind_for(*classes)

    async def _entity(self, scan: Scan, kind: Kind, key: str, saved: Saved) -> None:
        self._count("entities")
        row, name = Row(None), f"{kind.name} {key!r}"
        with self._noting(name):
            row = Row.of(saved)
            check_logs(kind, row.logs)
            if row.state is not None:
                self._state(kind, row.state, name)
        for log, bounds in row.logs.items():
            if log in kind.logs:
                await self._log(scan, kind, log, bounds, name)
            else:
                self._note(_NOT_READ, f"the log {kind.name}.{log}", name)

    def _state(self, kind: Kind, saved: Saved, name: str) -> None:
        if saved.version > kind.version:
            text = f"{kind.name} was saved as version {saved.version}"
            raise TypeError(f"{text}, and the class has version {kind.version}")
        data, lists = take_lists(saved.data, kind.name, kind.logs)
        for log, entries in lists.items():
            self._note(_CHANGES, f"{kind.name}.{log} becomes a log", name)
            for position, entry in enumerate(entries):
                self._entry(kind, log, Entry(saved.version, entry), f"{name}, item {position}")
        state, unknown = kind.restored(saved.version, data)
        old, new = SavedFields(data), SavedFields(state).forms
        unread = SavedFields(unknown).forms if unknown else {}
        for field, forms in unread.items():
            codec = kind.state.codecs.get(field)
            if codec is None or not self._unread(codec, forms.plain, new[field].plain, name):
                self._note(_NOT_READ, f"{'a part of ' if codec else ''}{kind.name}.{field}", name)
        for field, forms in old.forms.items():
            if field in new and not old.is_json:
                self._ambiguity(kind.state.codecs[field], forms, name)
            if field in new and field not in unread and not old.is_json:
                self._change(f"{kind.name}.{field}", forms.plain, new[field].plain, name)
            elif field not in new and field not in unread:
                self._note(_CHANGES, f"`upgrade` removes {kind.name}.{field}", name)

    async def _log(self, scan: Scan, kind: Kind, log: str, bounds: Bounds, name: str) -> None:
        after = bounds.key(bounds.first - 1) if bounds.first else bounds.id
        async for key, saved in scan.states(ENTRY_KIND, after, bounds.key(bounds.end)):
            self._count("entries")
            position = int(key.removeprefix(bounds.id), 16)
            self._entry(kind, log, Entry(*saved), f"{name}, entry {position}")

    def _entry(self, kind: Kind, log: str, entry: Entry, name: str) -> None:
        field = getattr(kind.cls, log)
        with self._noting(name):
            known, saved = pack(field.decode(entry)), SavedFields(entry.data)
            if saved.is_json:
                return
            forms = saved.forms[log]
            self._ambiguity(field.value_codec, forms, name)
            is_current = entry.version == kind.version
            if not (is_current and self._unread(field.value_codec, forms.plain, known, name)):
                self._change(field.title, forms.plain, known, name)

    def _due(self, row: Due) -> None:
        is_tell = row.name.startswith("~")
        name = f"{row.kind} {row.key!r}, " + ("a tell" if is_tell else f"reminder {row.name!r}")
        with self._noting(name):
            plan = PLANS.unpack(row.call)
            if plan.method == DELETE_ENTRIES:
                return
            if row.kind not in self._classes:
                raise LookupError(f"the kind {row.kind} has no class")
            kinds = {row.kind: self._kind(row.kind)}
            target = target_of(kinds, row.kind, plan.name, plan.unwrapped(), msgpack=plan.msgpack)
            if target.method.shared:
                raise TypeError(f"{target.method.title} is shared, so it cannot be scheduled")
            for codec, forms in target.method.forms_in(plan) if plan.msgpack else ():
                self._ambiguity(codec, forms, name)
                with contextlib.suppress(*VALUE_ERRORS):
                    self._unread(codec, forms.plain, pack(codec.restore(forms)), name)

    def _ambiguity(self, codec: Codec, forms: Forms, name: str) -> None:
        """Note a value of a union that was saved without its class, and that fits several."""
        if not codec.unions.table or forms.exact or forms.members:
            return
        found: list[list[str]] = []
        with contextlib.suppress(*VALUE_ERRORS):  # it may fit only after `upgrade`
            Builder(saved=True, ambiguous=found).build(unpack(forms.plain), codec.hint)
        for names in dict.fromkeys(map(tuple, found)):
            text = f"{codec.title} has a value that fits {' and '.join(names)}"
            self._note(_AMBIGUOUS, f"{text}, and is read as {names[0]}", name)

    def _unread(self, codec: Codec, saved: bytes, known: bytes, name: str) -> bool:
        """Note the attributes of a saved value that are not read; return whether there are any."""
        attributes = {path.rpartition(".")[2] for path in codec.unread(saved, known)}
        for attribute in sorted(attributes):
            self._note(_NOT_READ, f"`{attribute}` in {codec.title}", name)
        return bool(attributes)

    def _change(self, title: str, old: bytes, new: bytes, name: str) -> None:
        if old != new and _in_any_order(unpack(old)) != _in_any_order(unpack(new)):
            self._note(_CHANGES, f"{title} is read as another value, or gains defaults", name)

    @contextlib.contextmanager
    def _noting(self, name: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - `upgrade` may raise anything
            is_ours = isinstance(error, TypeError | ValueError | msgspec.MsgspecError)
            text = str(error) if is_ours else f"{type(error).__name__}: {error}"
            self._note(FAILS, _hook_that_raised(error) + text, name)

    def _note(self, verdict: str, text: str, row: str) -> None:
        counts, group = self._counts[verdict], text
        if verdict == FAILS:  # an error begins with its field, whose name may have digits
            start, _, cause = text.partition(":")
            group = f"{row.partition(' ')[0]} {start} {_VARYING.sub('', cause)}"
        if group not in counts and len(counts) >= _FINDINGS_MAX:
            group = text = "other findings"
        counts[group] += 1
        self._examples.setdefault((verdict, group), (text[:500], row))

    def _count(self, what: str) -> None:
        self._read[what] += 1
        if (now := time.monotonic()) >= self._progress_at:
            self._progress_at = now + _PROGRESS_EVERY_S
            self._on_progress(f"{self._progress()} so far")

    def _progress(self) -> str:
        return "read " + ", ".join(f"{what}: {count}" for what, count in self._read.items())


def _hook_that_raised(error: Exception) -> str:
    """Return the beginning of a finding for an error of the application's `upgrade` methods."""
    for frame, line in traceback.walk_tb(error.__traceback__):
        name = frame.f_code.co_qualname
        if name.endswith((".upgrade", ".upgrade_entry")) and "<locals>" not in name:
            return f"{name}, line {line}: "
    return ""


def _in_any_order(value: object) -> object:
    """Return a decoded plain form with its lists sorted, because a set's order may change."""
    if isinstance(value, dict):
        return sorted((repr(key), repr(_in_any_order(item))) for key, item in value.items())
    if isinstance(value, list):
        return sorted(repr(_in_any_order(item)) for item in value)
    return repr(value)
