"""The reply format of entities, and errors that are raised again at the caller."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._model.wire import Reader, pack, to_json, within_limit

# The application's `EntityError` subclasses, indexed by class name and then by module.
_DECLARED: Final[dict[str, dict[str, type[EntityError]]]] = {}


class EntityError(Exception):
    """Base class of expected errors: the turn changes nothing, and the caller gets the same error.

    Its arguments and attributes are sent as plain values. A caller that has not imported the class
    gets an `EntityError` with the class's name as its first argument.
    """

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if cls.__module__ != __name__:
            _DECLARED.setdefault(cls.__name__, {})[cls.__module__] = cls


class EncodedError(EntityError):
    """An error that an entity in another language raised, given as its finished JSON answer."""

    def __init__(self, encoded: bytes) -> None:
        super().__init__(encoded.decode())
        self.encoded = encoded


class Answer(msgspec.Struct):
    """The payload of a reply. Exactly one of the first five fields is set."""

    ok: Raw = Raw()
    error: tuple[str, list[Any]] | None = None
    refused: str = ""  # why the call did not run; a retry would be refused, too
    busy: str = ""  # why the call did not run; the caller retries
    unknown: str = ""  # why the outcome is unknown; the caller retries with the same id
    attributes: dict[str, Any] = {}  # the attributes of the error
    module: str = ""  # the module of the error's class, to distinguish classes of one name
    # An extra encoding of the result, set if ordinary decoding would not restore it exactly.
    exact: bytes = b""

    def raised(self, called: type) -> EntityError:
        """Return the error to raise. Its constructor is not called, as its signature is unknown."""
        assert self.error is not None
        name, arguments = self.error
        known = _DECLARED.get(name, {})
        kind = known.get(self.module) or next(iter(known.values()), EntityError)
        own = getattr(called, name, None)  # Cart.NotFound and Order.NotFound may share a module
        if (
            isinstance(own, type)
            and issubclass(own, EntityError)
            and (own.__module__ == self.module or self.module not in known)
        ):
            kind = own
        error = kind.__new__(kind)
        args = arguments if kind.__name__ == name else (name, *arguments)
        BaseException.__init__(error, *args)  # a frozen dataclass refuses assignments
        vars(error).update(self.attributes)
        return error


ANSWERS: Final = Reader(Answer)


def answer(*, packed: bool, **fields: object) -> bytes:
    """Encode an answer: as MessagePack if `packed`, else as JSON."""
    return within_limit(pack(fields) if packed else to_json(fields), "answer")


def error_answer(error: EntityError, *, packed: bool) -> bytes:
    """Encode an error with its class name, arguments and attributes."""
    if isinstance(error, EncodedError):
        return error.encoded
    more: dict[str, object] = {"module": type(error).__module__} if packed else {}
    if vars(error):
        more["attributes"] = vars(error)
    return answer(packed=packed, error=(type(error).__name__, error.args), **more)
