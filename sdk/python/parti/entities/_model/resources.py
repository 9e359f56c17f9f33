"""The attribute through which an entity reaches what its worker's lifespan has yielded."""

import inspect
from collections.abc import Iterable, Mapping
from typing import Any, Self, cast, get_origin, overload

from parti.entities._model.values.annotations import Spelled


class Resources[R]:
    """Declares an attribute that returns what the `lifespan` of the worker has yielded.

    `api = parti.Resources[httpx.AsyncClient]()` is no field, so it has no annotation and is not
    saved. For several objects, yield one dataclass that holds them. The type serves only type
    checkers, so a test's lifespan may yield a fake.
    """

    def __set_name__(self, cls: type, name: str) -> None:
        names = [key for key, value in vars(cls).items() if isinstance(value, Resources)]
        if len(names) > 1:
            raise TypeError(
                f"{' and '.join(names)} of {cls.__name__} would be the same object: declare one "
                "attribute, and let the lifespan yield a dataclass"
            )

    @overload
    def __get__(self, entity: None, cls: type | None = None) -> Self: ...
    @overload
    def __get__(self, entity: object, cls: type | None = None) -> R: ...
    def __get__(self, entity: Any, cls: type | None = None) -> R | Self:
        if entity is None:
            return self
        return cast("R", entity._parti_surroundings.resources())  # noqa: SLF001 - part of `Entity`


def refuse_annotated(cls: type, hints: Mapping[str, Spelled]) -> None:
    """Raise TypeError if an annotation makes `Resources` a field, which would be saved."""
    for name, hint in hints.items():
        is_hinted = Resources in (hint.plain, get_origin(hint.plain))
        if is_hinted or isinstance(getattr(cls, name, None), Resources):
            raise TypeError(
                f"{cls.__name__}.{name} is not saved, so it takes no annotation: write "
                f"`{name} = parti.Resources[...]()`"
            )


def refuse_resources(classes: Iterable[type]) -> None:
    """Raise TypeError if a class declares `Resources`; for a worker without a lifespan."""
    for cls in classes:
        for name, value in inspect.getmembers_static(cls):
            if isinstance(value, Resources):
                raise TypeError(
                    f"{cls.__name__}.{name} returns what a lifespan yields, but the worker has "
                    "none: pass `lifespan=`"
                )
