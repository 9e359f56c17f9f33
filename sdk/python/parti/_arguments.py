"""What callers give, made what the SDK works with, or refused in words at the call.

Of a wrong type is a TypeError, wrong in itself a ValueError; what breaks a limit of the cluster is
`NotExecuted`, as if the sidecar had refused it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from datetime import timedelta
from operator import index
from typing import Any, Final

from parti import _limits as limits
from parti._errors import NotExecuted, Reason
from parti_proto import app_pb2

REVISION_MAX: Final = (1 << 64) - 1
_TIMEOUT_S_MAX: Final = limits.TIMEOUT_MS_MAX // 1000


def kind_of(value: object) -> str:
    """Name a value's type in an error."""
    return "None" if value is None else type(value).__name__


# --- bytes and text -------------------------------------------------------------------------------


def as_bytes(data: object, what: str) -> bytes:
    """Text as UTF-8; bytes as they are. `what` names the data in the error."""
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError as error:
            text = f"the {what} holds {data[error.start]!r}, half a character: it has no UTF-8"
            raise ValueError(text) from None
    if isinstance(data, bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"the {what} must be bytes or str, not {kind_of(data)}")


def checked(data: object, what: str, bytes_max: int) -> bytes:
    """Return the data as bytes, within the limit."""
    made = as_bytes(data, what)
    if len(made) > bytes_max:
        text = f"the {what} has {len(made)} bytes, the limit is {bytes_max}"
        raise NotExecuted(text, Reason.PAYLOAD_TOO_LARGE)
    return made


def checked_key(key: object, bytes_max: int = limits.KEY_BYTES_MAX) -> bytes:
    """Return the key as bytes, within the limits."""
    data = checked(key, "key", bytes_max)
    if not data:
        raise NotExecuted("the key is empty", Reason.EMPTY_KEY)
    return data


def checked_value(value: object) -> bytes:
    """Return a value of the store as bytes, within the limit."""
    return checked(value, "value", limits.KV_VALUE_BYTES_MAX)


def header_texts(headers: Mapping[Any, Any]) -> dict[str, str]:
    """Return headers whose names and values are text."""
    try:
        pairs = dict(headers)
    except (TypeError, ValueError):
        text = f"the headers must be a mapping of names to text, not {kind_of(headers)}"
        raise TypeError(text) from None
    return {
        as_text(name, "name of a header"): as_text(value, f"header {name!r}")
        for name, value in pairs.items()
    }


def header_bytes(headers: Mapping[Any, Any], bytes_max: int = limits.HEADERS_BYTES_MAX) -> bytes:
    """Serialize headers once, here: they are relayed as they are."""
    data = app_pb2.Headers(values=header_texts(headers)).SerializeToString()
    if len(data) > bytes_max:
        text = f"the headers have {len(data)} bytes, the limit is {bytes_max}"
        raise NotExecuted(text, Reason.PAYLOAD_TOO_LARGE)
    return data


def as_text(value: object, what: str) -> str:
    """Return text that can be sent; bytes may be its UTF-8."""
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            raise ValueError(f"the {what} must be text, and {value!r} is no UTF-8") from None
    if not isinstance(value, str):
        raise TypeError(f"the {what} must be str, not {kind_of(value)}")
    as_bytes(value, what)
    return value


# --- numbers --------------------------------------------------------------------------------------


def seconds(value: Any, what: str = "timeout") -> float:
    """Return a time as a number of seconds; a timedelta is one, too."""
    if type(value) is float or type(value) is int:  # nearly always
        number = float(value)
    elif isinstance(value, timedelta):
        number = value.total_seconds()
    else:
        number = _other_seconds(value, what)
    if math.isnan(number):
        raise ValueError(f"the {what} must be a number of seconds, not NaN")
    return number


def seconds_or_none(value: Any, what: str = "timeout") -> float | None:
    """The same where None means without a limit, or the default."""
    return None if value is None else seconds(value, what)


def send_timeout(value: Any) -> float:
    """Return how long a message may take, which has to be said."""
    if type(value) is float and 0 < value <= _TIMEOUT_S_MAX:  # nearly always, for each message
        return value
    number = seconds(value)
    if not 0 < number <= _TIMEOUT_S_MAX:
        text = f"the timeout must be above 0 and at most {_TIMEOUT_S_MAX} s"
        raise NotExecuted(f"{text}, not {number:g}", Reason.INVALID_ARGUMENT)
    return number


def whole(value: Any, what: str) -> int:
    """Return a whole number, of whatever library; 1.0 is none."""
    try:
        return int(index(value))
    except TypeError:
        raise TypeError(f"the {what} must be a whole number, not {kind_of(value)}") from None


def bounded(value: Any, what: str, least: int, most: int) -> int:
    """Return a whole number from `least` to `most`."""
    number = whole(value, what)
    if not least <= number <= most:
        raise ValueError(f"the {what} must be {least} to {most}, not {number}")
    return number


def revision_or_none(value: Any, what: str) -> int | None:
    """Return a revision of the store, if one is given."""
    return None if value is None else bounded(value, what, 0, REVISION_MAX)


def _other_seconds(value: Any, what: str) -> float:
    """Numbers of other libraries say that they are floats; text only looks like one."""
    if hasattr(value, "__float__"):
        return float(value)
    raise TypeError(f"the {what} must be a number of seconds, not {kind_of(value)}")


# --- functions and lists --------------------------------------------------------------------------


def check_function(value: object, what: str) -> None:
    """Refuse what cannot be called; most often it was called already."""
    if not callable(value):
        raise TypeError(f"the {what} must be a function, not {kind_of(value)}")


def listed(values: Iterable[Any], kinds: type[Any] | tuple[type[Any], ...], what: str) -> list[Any]:
    """Return a list of values of these types; `what` names one of them."""
    if isinstance(values, kinds):
        raise TypeError(f"a list of {what} is wanted, not one of them")
    try:
        made = list(values)
    except TypeError:
        raise TypeError(f"a list of {what} is wanted, not {kind_of(values)}") from None
    for value in made:
        if not isinstance(value, kinds):
            raise TypeError(f"a list of {what} is wanted, not of {kind_of(value)}")
    return made
