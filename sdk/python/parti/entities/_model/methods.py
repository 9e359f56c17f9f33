"""The methods of entities: which are shared, and their arguments and results as bytes."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, TypeVar, get_type_hints

import msgspec
from msgspec import Raw

from parti.entities._model.answers import answer
from parti.entities._model.wire import ANY, Reader, pack, to_json

F = TypeVar("F", bound=Callable[..., Awaitable[object]])
Arguments = tuple[list[Any], dict[str, Any]]

_SHARED: Final = "_parti_shared"


def shared(method: F) -> F:
    """Mark a method that runs beside others, changes nothing, and may wait for other entities."""
    if not inspect.iscoroutinefunction(inspect.unwrap(method)):
        raise TypeError(f"a shared method must be `async def`, and {method.__name__} is not")
    setattr(method, _SHARED, True)
    return method


class Declared:
    """Stands for a method in its class, so that an inherited `Truck.start` still names `Truck`."""

    def __init__(self, name: str, function: Any) -> None:
        self.name = name
        self.function = function

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is not None:
            return self.function.__get__(instance, owner)
        named = functools.update_wrapper(functools.partial(self.function), self.function)
        vars(named)["declared"] = (owner, self.name)
        return named


class Method:
    """One method of one kind."""

    def __init__(self, kind: str, name: str, function: Any) -> None:
        self.kind = kind
        self.name = name
        self.title = f"{kind}.{name}"
        self.shared: bool = getattr(function, _SHARED, False)
        hints = get_type_hints(function, include_extras=True)
        self.result = Reader(hints.get("return", Any))
        self._signature = inspect.signature(function)
        self._by_position: list[Reader] = []
        self._by_name: dict[str, Reader] = {}
        self._more_by_position = self._more_by_name = ANY
        self._fitting_counts: set[int] = set()  # `bind` costs more than the rest of a call
        for parameter in list(self._signature.parameters.values())[1:]:
            self._add(parameter, Reader(hints.get(parameter.name, Any)))

    def write(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Arguments:
        """Encode arguments; raises TypeError."""
        self._bind(args, kwargs)
        return [Raw(pack(one)) for one in args], {k: Raw(pack(one)) for k, one in kwargs.items()}

    def read(self, args: Sequence[Raw], kwargs: Mapping[str, Raw], *, packed: bool) -> Arguments:
        """Decode arguments as their annotations say; raises TypeError."""
        self._bind(args, kwargs)
        readers = self._by_position + [self._more_by_position] * len(args)
        named = {}
        try:
            for name, one in kwargs.items():
                named[name] = self._by_name.get(name, self._more_by_name).read(one, packed=packed)
            return [readers[at].read(one, packed=packed) for at, one in enumerate(args)], named
        except msgspec.DecodeError as error:
            raise TypeError(f"an argument of {self.title} is wrong: {error}") from None

    def answer(self, result: object, *, packed: bool) -> bytes:
        """Encode a result. One that the caller could not read fails before anything is saved."""
        data = pack(result)
        try:
            self.result.unpack(data)
        except msgspec.DecodeError as error:
            raise TypeError(f"the result of {self.title} is not as annotated: {error}") from None
        return answer(packed=packed, ok=Raw(data if packed else to_json(result)))

    def _add(self, parameter: inspect.Parameter, reader: Reader) -> None:
        if parameter.kind is parameter.VAR_POSITIONAL:
            self._more_by_position = reader
        elif parameter.kind is parameter.VAR_KEYWORD:
            self._more_by_name = reader
        else:
            self._by_name[parameter.name] = reader
            if parameter.kind is not parameter.KEYWORD_ONLY:
                self._by_position.append(reader)

    def _bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        if not kwargs and len(args) in self._fitting_counts:
            return
        try:
            self._signature.bind(None, *args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.title}: {error}") from None
        if not kwargs and len(args) <= len(self._by_position):
            self._fitting_counts.add(len(args))
