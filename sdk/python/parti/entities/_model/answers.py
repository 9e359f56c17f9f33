"""The reply format of entities, and errors that are raised again at the caller."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._model.json_forms import checked_json
from parti.entities._model.values.codec import VALUE_ERRORS
from parti.entities._model.values.paths import unsendable_part
from parti.entities._model.wire import ANY, Reader, is_msgpack, pack, to_json, within_limit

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


class Cancelled(EntityError):  # noqa: N818 - the name on the wire
    """The call was cancelled by its id, and changed nothing."""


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
    exacts: list[bytes] = []  # the same for each item, if the result lists a generator's chunks
    revision: str = ""  # in a subscription: names the state from which the result was computed
    other_arguments: bool = False  # it answers an earlier inner call with this id

    def raised(self, called: type) -> EntityError:
        """Return the error to raise. Its constructor is not called, as its signature is unknown."""
        assert self.error is not None
        name, arguments = self.error
        known = _DECLARED.get(name, {})
        if name == Cancelled.__name__:
            known = {**known, __name__: Cancelled}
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
_ITEMS: Final = Reader(list[Raw])


def answer(*, msgpack: bool, **fields: object) -> bytes:
    """Encode an answer: as MessagePack if `msgpack`, else as JSON."""
    return within_limit(pack(fields) if msgpack else to_json(fields), "answer")


def as_asked(reply: bytes, *, msgpack: bool) -> bytes:
    """Return another caller's answer in a form that this caller reads. All callers read JSON."""
    if msgpack or not is_msgpack(reply):
        return reply
    return to_json({k: v for k, v in ANY.unpack(reply).items() if k not in ("exact", "exacts")})


def with_field(reply: bytes, name: str, value: object) -> bytes:
    """Return an encoded answer with a further field. Older callers ignore it."""
    if is_msgpack(reply):  # the first byte of a small map holds its number of fields
        return b"%c%b%b%b" % (reply[0] + 1, reply[1:], pack(name), pack(value))
    return b"%b,%b:%b}" % (reply[:-1], to_json(name), to_json(value))


def join_chunks(chunks: list[bytes]) -> bytes:
    """Return one answer that lists the results of these answers, which have the same encoding."""
    msgpack = bool(chunks) and is_msgpack(chunks[0])
    parts: list[Answer] = [ANSWERS.read(chunk, msgpack=msgpack) for chunk in chunks]
    more = {"exacts": [part.exact for part in parts]} if any(part.exact for part in parts) else {}
    return answer(msgpack=msgpack, ok=[part.ok for part in parts], **more)


def split_chunks(reply: bytes, first: int = 0) -> list[bytes]:
    """Undo `join_chunks`, from the chunk `first` on. Any other answer is returned alone."""
    msgpack = is_msgpack(reply)
    whole: Answer = ANSWERS.read(reply, msgpack=msgpack)
    if not whole.ok:
        return [reply]
    items = _ITEMS.read(whole.ok, msgpack=msgpack)
    pairs = [*zip(items, whole.exacts or [b""] * len(items), strict=True)][first:]
    return [
        answer(msgpack=msgpack, ok=x, **({"exact": exact} if exact else {})) for x, exact in pairs
    ]


def is_cancellation(reply: bytes) -> bool:
    """Return whether an answer is the error `Cancelled`."""
    return reply in (error_answer(Cancelled(), msgpack=msgpack) for msgpack in (True, False))


def error_answer(error: EntityError, *, msgpack: bool) -> bytes:
    """Encode an error with its class name, arguments and attributes."""
    if isinstance(error, EncodedError):
        return error.encoded
    more: dict[str, object] = {"module": type(error).__module__} if msgpack else {}
    name = type(error).__name__

    def encoded(value: object, title: str) -> Raw:
        if not msgpack:
            return Raw(checked_json(value, title))
        try:
            return Raw(pack(value))
        except VALUE_ERRORS as failure:
            raise TypeError(f"{title} cannot be sent: {failure}{unsendable_part(value)}") from None

    if vars(error):
        more["attributes"] = encoded(vars(error), f"an attribute of {name}")
    arguments = encoded(error.args, f"an argument of {name}")
    return answer(msgpack=msgpack, error=(name, arguments), **more)
