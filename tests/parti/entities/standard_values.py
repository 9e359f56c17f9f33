"""The saveable values of the standard library, and a recorder of the states that hold them.

Run this file with the source of a release on `PYTHONPATH`. It adds the states that the running
Python saves to `standard_values.json`, which has each state with the versions that wrote it.
"""

import calendar
import collections
import datetime as dt
import decimal
import fractions
import http
import ipaddress
import json
import pathlib
import re
import signal
import socket
import sys
import urllib.parse
import uuid
import zoneinfo
from typing import Any

import parti
from parti.entities._model.kinds import kind_for

TABLE = pathlib.Path(__file__).with_suffix(".json")
_BERLIN = zoneinfo.ZoneInfo("Europe/Berlin")
VALUES = {
    "scalars": [None, True, -1, 1.5, "ä", b"\xff"],
    "bytearray": bytearray(b"\xff"),
    "complex": 1 - 2.5j,
    "Decimal": decimal.Decimal("1.50"),
    "Fraction": fractions.Fraction(-1, 3),
    "UUID": uuid.UUID(int=7),
    "date": dt.date(2030, 1, 7),
    "naive datetime": dt.datetime(2030, 1, 7, 9, 0, 0, 1),  # noqa: DTZ001
    "datetime with an offset": dt.datetime(2030, 1, 7, tzinfo=dt.timezone(dt.timedelta(hours=2))),
    "datetime in a zone": dt.datetime(2030, 10, 27, 2, 30, tzinfo=_BERLIN, fold=1),
    "time": dt.time(9, 30, tzinfo=dt.UTC),
    "timedelta": dt.timedelta(days=-1, microseconds=1),
    "ZoneInfo": _BERLIN,
    "Path": pathlib.Path("/data/report.csv"),
    "PurePosixPath": pathlib.PurePosixPath("a/b"),
    "PureWindowsPath": pathlib.PureWindowsPath("C:/a/b"),
    "IPv4Address": ipaddress.ip_address("192.0.2.1"),
    "IPv4Network": ipaddress.ip_network("192.0.2.0/24"),
    "IPv4Interface": ipaddress.ip_interface("192.0.2.1/24"),
    "IPv6Address": ipaddress.ip_address("::ffff:192.0.2.1"),
    "IPv6Network": ipaddress.ip_network("2001:db8::/32"),
    "IPv6Interface": ipaddress.ip_interface("2001:db8::1/32"),
    "tuple": (1, "a"),
    "set": {1},
    "frozenset": frozenset({1}),
    "dict": {(1, 2): pathlib.Path("a")},
    "deque": collections.deque([1], 2),
    "Counter": collections.Counter("aab"),
    "OrderedDict": collections.OrderedDict(b=1, a=2),
    "defaultdict": collections.defaultdict(list, a=[1]),
    "HTTPStatus": http.HTTPStatus(422),  # which Python 3.13 has renamed
    "HTTPMethod": http.HTTPMethod.GET,
    "RegexFlag": re.IGNORECASE | re.MULTILINE,
    "Signals": signal.SIGTERM,
    "AddressFamily": socket.AF_INET,
    "SafeUUID": uuid.SafeUUID.safe,
    "Monday": calendar.MONDAY,  # an enum since Python 3.12
    "DecimalTuple": decimal.Decimal("1.5").as_tuple(),
    "SplitResult": urllib.parse.urlsplit("https://localhost/a?b#c"),
    "ParseResult": urllib.parse.urlparse("https://localhost/a;b?c#d"),
    "DefragResult": urllib.parse.urldefrag("https://localhost/a#b"),
}


def kind_of(value):
    """Return a kind with a field of the type `Any`, and one of the value's own type."""
    hints = {"untyped": Any, "typed": type(value)}
    body = {"__annotations__": hints, "untyped": None, "typed": value}
    return kind_for(type("Box", (parti.Entity,), body))


def saved(value):
    kind = kind_of(value)
    values = kind.state.defaults() | {"untyped": kind.state.defaults()["typed"]}
    return kind.saved_form(kind.state.encode(values))


if __name__ == "__main__":
    table = json.loads(TABLE.read_text()) if TABLE.exists() else {}
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    for name, one in VALUES.items():
        try:
            state = saved(one).hex()
        except TypeError as error:
            print(f"Python {version} cannot save {name}: {error}")  # noqa: T201
            continue
        states = table.setdefault(name, {})
        states[state] = " ".join(sorted({*states.get(state, "").split(), version}))
    TABLE.write_text(json.dumps(table, indent=1) + "\n")
