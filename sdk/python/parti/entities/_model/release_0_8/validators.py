"""Lets a validator refuse a new value with an error of its own, as it does in release 0.9.

Releases 0.8 and 0.10 have saved such values, and a validator may depend on the time. So it cannot
refuse a record that it refuses in the entity's state already, if a turn changes or moves that one.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from typing import Any, Final

from parti.entities._model.release_0_8.lenient import Lenient
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.plain import VALUE_ERRORS, pack
from parti.entities._model.values.verdicts import Check, Judge

SavedFields = Callable[[], Iterable[tuple[Codec, Any]]]  # each with its codec and its value

_JUDGE: Final = Judge(ignored=VALUE_ERRORS)  # after those, a value is kept with a warning


def validate(codec: Codec, value: Any, saved: SavedFields = tuple) -> None:
    """Raise the error of a validator that refuses more in a value than in the saved fields."""
    if not (isinstance(codec, Lenient) and codec.has_hooks):
        return  # any other codec has run the validators while it encoded the value
    if not _JUDGE.refuses(lambda: codec.unpack(pack(value))):
        return
    refused, before, elsewhere = _refused(codec, value), defaultdict(list), []
    if refused:
        for one, old in saved():
            for path, form, _ in _refused(one, old):
                before[one, path].append(form)
    for path, form, check in refused:
        if before[codec, path]:
            before[codec, path].pop()
        else:
            elsewhere.append((form, check))
    movable = Counter(form for forms in before.values() for form in forms)
    for form, check in elsewhere:
        if movable[form] <= 0:
            check()
        movable[form] -= 1


def _refused(codec: Codec, value: Any) -> list[tuple[bytes, bytes, Check]]:
    """Return each refused record's path, its bytes, sorted as a set has no order, and its check."""
    found = _JUDGE.verdict(value, codec.hint).refused
    return [(pack(path), bytes(sorted(plain)), check) for path, (_, plain), check in found]
