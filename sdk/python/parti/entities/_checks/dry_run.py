"""Reads all saved entities, entries, reminders and tells with an application's new classes.

It runs the code that a worker runs when it loads them, including conversions, but no method. Equal
findings are counted together, so its memory does not grow with the database.
"""

import contextlib
import functools
import re
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import msgspec

from parti.entities._checks import differences, shape_check
from parti.entities._checks.differences import Difference, Differences
from parti.entities._checks.module_kinds import ModuleKinds
from parti.entities._checks.omissions import Omissions
from parti.entities._checks.scanned_maps import ScannedMap
from parti.entities._limits import VERSION_MAX
from parti.entities._model.kinds import Kind
from parti.entities._model.logs import Bounds, Entry
from parti.entities._model.map_field import MapField
from parti.entities._model.maps import is_map
from parti.entities._model.methods import Arguments
from parti.entities._model.saved_fields import SavedFields, take_dicts, take_lists
from parti.entities._model.state import Values
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.decoding import Builder
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.versions.recorded import Recorded
from parti.entities._model.wire import PLANS, Plan
from parti.entities._runtime.due.erasure import is_own_reminder
from parti.entities._runtime.due.tell_sequences import CANCELLED
from parti.entities._runtime.logs import (
    ENTRY_KIND,
    Row,
    check_logs,
)
from parti.entities._runtime.newer_fields import DeclaredFields
from parti.entities._runtime.scanned_logs import ScannedLogs
from parti.entities._runtime.targets import target_of
from parti.entities.stores import Due, QueryTable, Saved
from parti.entities.stores._map_rows import EntryId, map_of
from parti.entities.stores._scan import Scan, described_versions

FAILS: Final = "fails"
_AMBIGUOUS: Final = "ambiguous"
_NOT_READ: Final = "not read"
_CHANGES: Final = "changes"
_DEFAULT: Final = "default"
_TABLE: Final = "table"
_MIXED: Final = "mixed"
_ORPHANED: Final = "orphaned"
_ORDER: Final = (FAILS, _AMBIGUOUS, _NOT_READ, _ORPHANED, _TABLE, _MIXED, _CHANGES, _DEFAULT)
_FINDINGS_MAX: Final = 100  # of each verdict; further ones are only counted
_BATCH_ENTRIES: Final = 64  # of a map, which have at most 8 MiB
_PROGRESS_EVERY_S: Final = 5.0
_VARYING: Final = re.compile(r"\d+|'[^']*'")  # positions and values, which differ between rows


class DryRun:
    """One check of a database against the entity classes that a module defines or imports."""

    def __init__(
        self, module: ModuleType, on_progress: Callable[[str], None], dropped: Collection[str] = ()
    ) -> None:
        self._omissions = Omissions(dropped)
        self._kinds = ModuleKinds(module)
        self._on_progress = on_progress
        self._progress_at = time.monotonic() + _PROGRESS_EVERY_S
        self._read = Counter({"entities": 0, "entries": 0, "reminders and tells": 0})
        # For each verdict, the findings by their text without its varying parts.
        self._counts: dict[str, Counter[str]] = {verdict: Counter() for verdict in _ORDER}
        self._examples: dict[tuple[str, str], tuple[str, str, int]] = {}  # text, row and size lost

    def compare_shapes(self, file: Path) -> None:
        """Note what `check_shapes` would refuse. The scan finds the kinds that have no class."""
        recorded, kinds = Recorded(file), self._kinds
        served = (kinds[x] for x in kinds if x in recorded.kinds or not kinds.is_generic_base(x))
        problems, unrecorded = shape_check.compare(recorded, served)
        for problem in problems:
            self._note(FAILS, f"{problem}, by {file.name}", "")
        if problems:
            return
        for name in unrecorded:
            self._note(_CHANGES, f"{file.name} lacks the current shape of {name}: record it", "")

    async def read_all(self, scan: Scan) -> None:
        """Read every row of the database, and note the findings."""
        tables, versions = await scan.query_tables(), defaultdict[str, Counter[int]](Counter)
        declared = DeclaredFields(await scan.releases())
        saved_kinds = [name async for name in scan.kinds()]
        declared.inform_conversions(self._kinds[x] for x in saved_kinds if x in self._kinds)
        for name in saved_kinds:
            if name in self._kinds:
                kind = self._kinds[name]
                logs = ScannedLogs(scan, kind.logs)
                async for key, saved in logs.states(name):
                    versions[name][(saved.version - 1) % VERSION_MAX + 1] += 1
                    await self._entity(logs, kind, key, saved)
            elif of_map := map_of(name):
                await self._map(ScannedMap(scan, name, of_map), versions[name])
            elif name != ENTRY_KIND:
                self._note(_NOT_READ, f"all entities of the kind {name}, which has no class", "")
        for name in sorted({*versions, *(x.kind for x in tables)}):
            of_kind, place = map_of(name) or (name, "")
            if of_kind in self._kinds:
                own = [table for table in tables if table.kind == name]
                self._readers_of_saved(self._kinds[of_kind], place, versions[name], own)
        async for row in scan.due():
            self._count("reminders and tells")
            self._due(row)
        for title, rows, example in self._omissions.found():
            text = (
                f"{title} is removed, and its saved value has no effect on the converted one: "
                f"convert it, or pass --dropped {title}"
            )
            self._counts[FAILS][text], self._examples[FAILS, text] = rows, (text, example, 0)

    def has(self, verdict: str) -> bool:
        """Return whether there is a finding with this verdict."""
        return bool(self._counts[verdict])

    def report(self) -> Iterator[str]:
        """Yield a line for each finding, the most serious ones first, and then a summary."""
        for verdict, counts in self._counts.items():
            for group, count in counts.items():
                text, row, _ = self._examples[verdict, group]
                where = f" ({count} of them, such as {row})" if count > 1 else f" ({row})"
                line = f"{verdict}: {text}{where if row else ''}"
                yield "".join(x if x.isprintable() else ascii(x)[1:-1] for x in line)
        yield f"{self._progress()}; {self._counts[FAILS].total()} failed"

    def _readers_of_saved(
        self, kind: Kind, of_map: str, versions: Counter[int], tables: list[QueryTable]
    ) -> None:
        """Note what query tables and exports, which convert nothing, will show of a kind or map."""
        title = f"{kind.name}.{of_map}" if of_map else kind.name
        for table in tables:
            for field in dict.fromkeys(x[0] for x in table.columns if _lacks(kind, of_map, x)):
                text = f"the query table {table.name} shows {title}.{field}"
                self._note(_TABLE, f"{text}, which is no field of the class: replace the table", "")
        if min(versions, default=kind.version) < kind.version and (tables or len(versions) > 1):
            readers = "".join(f"the query table {table.name}, " for table in tables)
            readers = f"{readers[:-2]} and exports" if tables else "exports"
            self._note(
                _MIXED,
                f"{title} is saved as {described_versions(versions)}, and the class has "
                f"version {kind.version}: {readers} mix versions until the workers have it and "
                f"you run `parti entities convert {kind.name}`",
                "",
            )

    async def _entity(self, logs: ScannedLogs, kind: Kind, key: str, saved: Saved) -> None:
        self._count("entities")
        row, name = Row(None), f"{kind.name} {key!r}"
        with self._noting(name):
            row = Row.of(saved)
            check_logs(kind, row.logs)
            if row.state is not None:
                self._state(kind, key, row.state, name)
        for log, bounds in row.logs.items():
            if log in kind.logs and not is_map(bounds):
                await self._log(logs, kind, log, bounds, name)
            elif log not in kind.maps:
                what = "map" if is_map(bounds) else "log"
                self._note(_NOT_READ, f"the {what} {kind.name}.{log}", name)

    async def _map(self, scanned: ScannedMap, versions: Counter[int]) -> None:
        of_kind, of_map = scanned.map
        kind = self._kinds[of_kind] if of_kind in self._kinds else None
        batch: dict[EntryId, Entry] = {}
        async for one, saved in scanned.rows():
            if saved is None:
                text = f"entries of {scanned.map} belong to no entity; to delete them, run"
                sql = scanned.deletion(one.generation)
                self._note(_ORPHANED, f"{text}: {sql}", f"{of_kind} {one.key!r}")
            elif kind is not None and of_map in kind.maps:
                self._count("entries")
                versions[saved.version] += 1
                batch[one] = Entry(*saved)
                if len(batch) == _BATCH_ENTRIES:
                    self._entries(kind, of_map, batch)
                    batch = {}
        if kind is not None and batch:
            self._entries(kind, of_map, batch)

    def _entries(self, kind: Kind, of_map: str, batch: dict[EntryId, Entry]) -> None:
        """Examine entries of a map singly, unless one pass shows that there is nothing to find."""
        field = kind.entries_of(of_map)
        assert isinstance(field, MapField)
        if not field.are_current([*batch.values()]):
            for one, entry in batch.items():
                self._entry(kind, of_map, entry, f"{kind.name} {one.key!r}, entry {one.entry!r}")

    def _state(self, kind: Kind, key: str, saved: Saved, name: str) -> None:
        if saved.version > kind.version:
            text = f"{kind.name} was saved as version {saved.version}"
            raise TypeError(f"{text}, and the class has version {kind.version}")
        data = self._moved_items(kind, saved, name)
        old = SavedFields(data)
        with _reader(kind, lambda one: saved.version < one.version) as reader:
            report = functools.partial(self._keys, name)
            state, unknown = reader.restored(saved.version, data, key, report)
            values, codecs = reader.state.decode(state), reader.state.codecs
            unread = SavedFields(unknown).forms if unknown else {}
            for field, forms in unread.items():
                codec = codecs.get(field)
                if codec is None or not self._unread(codec, forms.plain, pack(values[field]), name):
                    self._note(
                        _NOT_READ, f"{'a part of ' if codec else ''}{kind.name}.{field}", name
                    )
            read = {x: one for x, one in old.forms.items() if x in codecs or x not in unread}
            if not old.is_json:
                made = functools.partial(_made_by_upgrade, reader, Entry(saved.version, data))
                self._classes_kept(
                    kind.name, read, {x: (codecs[x], values[x]) for x in codecs}, made, name
                )
        before = {field: forms.plain for field, forms in read.items()}
        if old.is_json:
            before = {x: pack(values.get(x, msgspec.json.decode(before[x]))) for x in before}
        if reader is not kind:
            converted = kind.state.decode(kind.restored(saved.version, data, key)[0])
            self._converted_classes(kind.name, values, converted, name)
            values = converted
        self._fields(kind, reader, before, values, name, converted=saved.version < kind.version)
        if saved.version < kind.version:
            self._omissions.examine(
                kind.name, name, lambda: msgspec.Raw(kind.restored(saved.version, data, key)[0])
            )

    def _moved_items(self, kind: Kind, saved: Saved, name: str) -> bytes:
        """Read the lists and dicts that have become logs and maps, and return the other fields."""
        data, lists = take_lists(saved.data, kind.name, kind.logs)
        for log, entries in lists.items():
            self._note(_CHANGES, f"{kind.name}.{log} becomes a log", name)
            for position, entry in enumerate(entries):
                self._entry(kind, log, Entry(saved.version, entry), f"{name}, item {position}")
        data, dicts = take_dicts(data, kind.name, kind.maps)
        for of_map, items in dicts.items():
            self._note(_CHANGES, f"{kind.name}.{of_map} becomes a map", name)
            for item, entry in items.items():
                self._entry(kind, of_map, Entry(saved.version, entry), f"{name}, item {item!r}")
        return data

    def _keys(self, name: str, text: str, *, hides_rows: bool) -> None:
        self._note(_AMBIGUOUS if hides_rows else _CHANGES, text, "" if hides_rows else name)

    def _fields(
        self,
        kind: Kind,
        reader: Kind,
        before: dict[str, bytes],
        after: Values,
        name: str,
        *,
        converted: bool,
    ) -> None:
        for field in {**before, **after}:
            title = f"{kind.name}.{field}"
            if field not in after:
                was = reader.state.default_of.get(field)
                is_default = was is not None and pack(was()) == before[field]
                found = [differences.removed(title, unpack(before[field]), is_default=is_default)]
            elif field not in before:
                plain, default = unpack(pack(after[field])), kind.state.default_of[field]()
                found = [differences.gained(title, plain, default, converted=converted)]
            else:
                found = Differences(title, after[field], converted=converted).since(before[field])
            self._show(found, name)

    async def _log(
        self, logs: ScannedLogs, kind: Kind, log: str, bounds: Bounds, name: str
    ) -> None:
        async for key, saved in logs.entries(bounds):
            self._count("entries")
            position = int(key.removeprefix(bounds.id), 16)
            self._entry(kind, log, Entry(*saved), f"{name}, entry {position}")

    def _entry(self, kind: Kind, log: str, entry: Entry, name: str) -> None:
        field, converted = kind.entries_of(log), entry.version < kind.version
        with self._noting(name):
            if entry.version > kind.version:
                text = f"an entry of {field.title} was saved as version {entry.version}"
                raise TypeError(f"{text}, and the class has version {kind.version}")
            value, saved = field.decode(entry), SavedFields(entry.data)
            if converted and kind.step:
                self._omissions.examine(kind.name, name, lambda: field.decode(entry))
            if saved.is_json:
                return
            with _reader(kind, lambda one: entry.version < one.version) as reader:
                own = reader.entries_of(log)
                read = value if reader is kind else own.decode(entry)
                made = functools.partial(_made_by_upgrade, reader, entry, log)
                self._classes_kept(
                    field.title, saved.forms, {log: (own.value_codec, read)}, made, name
                )
            self._converted_classes(field.title, read, value, name)
            plain = saved.forms[log].plain
            if not converted:
                self._unread(field.value_codec, plain, pack(value), name)
            self._show(Differences(field.title, value, converted=converted).since(plain), name)

    def _due(self, row: Due) -> None:
        is_tell = row.name.startswith("~")
        name = f"{row.kind} {row.key!r}, " + ("a tell" if is_tell else f"reminder {row.name!r}")
        with self._noting(name):
            plan = PLANS.unpack(row.call)
            if is_own_reminder(plan) or plan.method == CANCELLED:
                return
            if row.kind not in self._kinds:
                raise LookupError(f"the kind {row.kind} has no class")
            kinds = {row.kind: self._kinds[row.kind]}
            target = target_of(kinds, row.kind, plan.name, plan.unwrapped(), msgpack=plan.msgpack)
            if target.method.shared:
                raise TypeError(f"{target.method.title} is shared, so it cannot be scheduled")
            if plan.msgpack:
                self._arguments(target.kind, plan, target.arguments, name)

    def _arguments(self, kind: Kind, plan: Plan, arguments: Arguments, name: str) -> None:
        with _reader(kind, lambda one: one.methods[plan.name].is_older(plan)) as reader:
            method = reader.methods[plan.name]
            args, kwargs = read = method.read(plan, msgpack=True)
            pairs = zip(method.forms_in(plan), [*args, *kwargs.values()], strict=True)
            for (codec, forms), value in pairs:
                self._classes_kept(codec.title, {"": forms}, {"": (codec, value)}, Counter, name)
                self._unread(codec, forms.plain, pack(value), name)
                if reader is kind:
                    self._show(
                        Differences(codec.title, value, converted=False).since(forms.plain), name
                    )
        if reader is not kind:
            title, new = f"a call of {method.title}", kind.methods[plan.name]
            self._omissions.examine(kind.name, name, lambda: new.read(plan, msgpack=True))
            self._converted_classes(title, read, arguments, name)
            before, after = ([*x, *y.values()] for x, y in (method.with_defaults(*read), arguments))
            with contextlib.suppress(TypeError):  # a default need not be a value that can be saved
                self._show(Differences(title, after, converted=True).since(pack(before)), name)

    def _classes_kept(
        self,
        title: str,
        saved: Mapping[str, Forms],
        loaded: Mapping[str, tuple[Codec, Any]],
        made: Callable[[], Counter[str]],
        name: str,
    ) -> None:
        """Note values whose class is uncertain or has changed. `made` counts deliberate ones."""
        for field in saved.keys() & loaded.keys():
            self._ambiguity(loaded[field][0], saved[field], name)
        if not any(forms.exact or forms.members for forms in saved.values()):
            return  # no class was recorded
        lost, gained = differences.changed_classes(saved.values(), loaded.values())
        if not (lost and gained):
            return
        if (deliberate := gained & made()).total() >= min(lost.total(), gained.total()):
            self._note(
                _CHANGES,
                f"a function turns a {min(lost)} in {title} into a {min(deliberate)}",
                name,
            )
        else:
            text = f"a {min(lost)} in {title} is read as a {min(gained - deliberate)}"
            self._note(FAILS, f"{text}: if that is right, let a function return that object", name)

    def _converted_classes(self, title: str, old: Any, new: Any, name: str) -> None:
        if old is not new:
            before, after = differences.classes_in(old), differences.classes_in(new)
            if before - after and after - before:
                text = f"a {min(before - after)} in {title} into a {min(after - before)}"
                self._note(_CHANGES, f"a function turns {text}", name)

    def _ambiguity(self, codec: Codec, forms: Forms, name: str) -> None:
        """Note a value of a union that was saved without its class, and that fits several."""
        if not codec.unions.table or forms.exact or forms.members:
            return
        found: list[list[str]] = []
        with contextlib.suppress(Exception):  # it may fit only after `upgrade`, or not be valid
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

    def _show(self, found: list[Difference], name: str) -> None:
        for text, shown, is_default, lost in found:
            self._note(_DEFAULT if is_default else _CHANGES, text, name, f": {shown}", lost)

    @contextlib.contextmanager
    def _noting(self, name: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - `upgrade` may raise anything
            is_ours = isinstance(error, TypeError | ValueError | msgspec.MsgspecError)
            text = str(error) if is_ours else f"{type(error).__name__}: {error}"
            self._note(FAILS, _hook_that_raised(error) + text, name)

    def _note(self, verdict: str, text: str, row: str, shown: str = "", lost: int = 0) -> None:
        counts, group = self._counts[verdict], text
        if verdict == FAILS:  # an error begins with its field, whose name may have digits
            start, _, cause = text.partition(":")
            group = f"{row.partition(' ')[0]} {start} {_VARYING.sub('', cause)}"
        if group not in counts and len(counts) >= _FINDINGS_MAX:
            group = text = "other findings"
        counts[group] += 1
        if counts[group] == 1 or lost > self._examples[verdict, group][2]:
            self._examples[verdict, group] = text[:500] + shown, row, lost

    def _count(self, what: str) -> None:
        self._read[what] += 1
        if (now := time.monotonic()) >= self._progress_at:
            self._progress_at = now + _PROGRESS_EVERY_S
            self._on_progress(f"{self._progress()} so far")

    def _progress(self) -> str:
        return "read " + ", ".join(f"{what}: {count}" for what, count in self._read.items())


def _lacks(kind: Kind, of_map: str, fields: tuple[str, ...]) -> bool:
    """Return whether a kind, or the records in its map, certainly have none of these fields."""
    if not of_map:
        return kind.fields.keys().isdisjoint(fields)
    place = kind.places().get(of_map)
    return of_map not in kind.maps or (place is not None and place.names.isdisjoint(fields))


def _hook_that_raised(error: Exception) -> str:
    """Return the beginning of a finding for an error of the application's `upgrade` methods."""
    for frame, line in traceback.walk_tb(error.__traceback__):
        name = frame.f_code.co_qualname
        if name.endswith((".upgrade", ".upgrade_entry")) and "<locals>" not in name:
            return f"{name}, line {line}: "
    return ""


@contextlib.contextmanager
def _reader(kind: Kind, is_older: Callable[[Kind], bool]) -> Iterator[Kind]:
    """Yield the version whose classes decode some data, before later versions convert it."""
    with contextlib.ExitStack() as stack:
        while kind.step is not None and is_older(kind):
            stack.enter_context(kind.step.conversion.reading_old())
            kind = kind.history[1]
        yield kind


def _made_by_upgrade(kind: Kind, saved: Entry, log: str = "") -> Counter[str]:
    """Count the objects that `upgrade` constructs for a state, or `upgrade_entry` for an entry."""
    if saved.version == kind.version:
        return Counter()
    raw = (kind.entries_of(log) if log else kind).loader.raw(saved.data)
    given = differences.classes_in(raw)
    if log:
        return differences.classes_in(kind.cls.upgrade_entry(log, raw[log], saved.version)) - given
    return differences.classes_in(kind.cls.upgrade(raw, saved.version)) - given
