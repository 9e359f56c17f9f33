"""Adapts `on_assigned` and `on_revoked`, which name the optional values that they want."""

import functools
import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Executor
from typing import Any

from parti._runtime.signatures import signature
from parti._serving.handler import Callback, HandlerResult, OnRevoked, is_async, run_in_thread
from parti._serving.lineage import Lineage

LineageCallback = Callable[[int, int, Lineage], Awaitable[None] | None]
# After partition and epoch, `on_assigned` accepts any of `lineage`, `memory` and `prepared`.
WarmCallback = (
    Callable[[int, int, Any], Awaitable[None] | None]
    | Callable[[int, int, Any, Any], Awaitable[None] | None]
    | Callable[[int, int, Any, Any, Any], Awaitable[None] | None]
)
OnAssigned = Callback | LineageCallback | WarmCallback
AsyncOnAssigned = Callable[[int, int, Mapping[str, object]], Awaitable[None]]
# Its third argument tells whether the handover is graceful.
AsyncOnRevoked = Callable[[int, int, Callable[[], Awaitable[bool]]], Awaitable[HandlerResult]]


def takes_lineage(callback: Callable[..., object]) -> bool:
    """Return whether the callback has a parameter named `lineage`; a third parameter with another
    name belongs to the application.
    """
    return "lineage" in _parameters(callback)


def _parameters(callback: Callable[..., object]) -> Mapping[str, inspect.Parameter]:
    try:
        return signature(callback).parameters
    except TypeError, ValueError:  # some built-in callables have no signature
        return {}


def passed_by_name(callback: OnAssigned | None, *, memory: bool, prepared: bool) -> list[str]:
    """Return which of `lineage`, `memory` and `prepared` the callback is called with.

    If the worker does not use memory or `prepare`, a parameter of that name keeps its default,
    because it belongs to the application. Raises TypeError if memory is used but not accepted.
    """
    parameters = {} if callback is None else _parameters(callback)
    if memory and "memory" not in parameters:
        raise TypeError("memory_format needs an on_assigned with a parameter named `memory`")
    # The first two parameters are passed by position, whatever their names.
    later = dict(list(parameters.items())[2:])
    used = {"memory": memory, "prepared": prepared}
    required = {name for name, each in later.items() if each.default is each.empty}
    names = [name for name, on in used.items() if name in required or (on and name in parameters)]
    return ["lineage", *names] if "lineage" in parameters else names


def async_on_assigned(
    callback: OnAssigned | None, threads: Executor, names: Sequence[str]
) -> AsyncOnAssigned | None:
    """Return `on_assigned` as an async function that passes on only the values with these names."""
    if callback is None:
        return None
    given: Callable[..., Any] = callback
    plain = not is_async(callback)

    async def on_assigned(partition: int, epoch: int, values: Mapping[str, object]) -> None:
        more = {name: values[name] for name in names}
        call = functools.partial(given, partition, epoch, **more)
        await (run_in_thread(threads, call, cancellable=False) if plain else call())

    return on_assigned


def async_on_revoked(callback: OnRevoked | None, threads: Executor) -> AsyncOnRevoked | None:
    """Return `on_revoked` as an async function, which passes `graceful` if it has that parameter.

    Other callbacks do not wait for the answer, which may take until the lease is renewed.
    """
    if callback is None:
        return None
    given: Callable[..., Any] = callback
    plain, asks = not is_async(callback), "graceful" in list(_parameters(callback))[2:]

    async def on_revoked(
        partition: int, epoch: int, is_graceful: Callable[[], Awaitable[bool]]
    ) -> HandlerResult:
        more = {"graceful": await is_graceful()} if asks else {}
        call = functools.partial(given, partition, epoch, **more)
        result: HandlerResult = await (
            run_in_thread(threads, call, cancellable=False) if plain else call()
        )
        return result

    return on_revoked
