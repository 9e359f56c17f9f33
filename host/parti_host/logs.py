"""Gives the application the bounds and entries of logs, and takes a turn's changes to them."""

from parti.entities._hosting import Logs, entry_as_json, json_entry, to_json
from parti_host.lines import Line
from parti_server.http import queries


def bounds_field(logs: Logs) -> bytes:
    """Return the field `logs` of a request line after a comma, if the kind has logs."""
    bounds = {x: dict(zip(("first", "end"), logs.bounds(x), strict=True)) for x in logs.names}
    return b',"logs":%b' % to_json(bounds) if bounds else b""


async def read_log(logs: Logs, query: queries.Query) -> list[bytes]:
    """Return the JSON of each entry that the parameters of a request select."""
    name = queries.required(query, "log")
    start, limit = (queries.number(queries.required(query, x), x) for x in ("start", "limit"))
    if start + limit > (end := logs.bounds(name)[1]):
        raise IndexError(f"cannot read {logs.title(name)} up to {start + limit}: its end is {end}")
    return [
        b'{"version":%d,"value":%b}' % (version, entry_as_json(name, data, logs.entity[0]))
        for version, data in await logs.read(name, start, limit)
    ]


def change_logs(logs: Logs | None, line: Line, *, deleted: bool) -> None:
    """Pass a turn's deletion, appends and drops to the runtime; raise ValueError if wrong."""
    if logs is None:
        if names := [*(line.append or ()), *(line.drop_before or ())]:
            raise ValueError(f"the manifest lists no log {names[0]!r} for this kind")
        return
    if deleted:
        logs.delete()
    for name, values in (line.append or {}).items():
        logs.append(name, *(json_entry(name, value) for value in values))
    for name, position in (line.drop_before or {}).items():
        logs.drop_before(name, position)
