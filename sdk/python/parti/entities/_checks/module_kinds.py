"""Finds the entity classes of an application's module, for commands that read the database."""

from collections.abc import Iterator, Mapping
from types import ModuleType

from parti.entities._model.entity import Entity
from parti.entities._model.kinds import NAME_ATTRIBUTE, Kind, kind_for
from parti.entities._model.versions.functions import LINEAGE_ATTRIBUTE


class ModuleKinds(Mapping[str, Kind]):
    """The kinds that a module defines or imports, by name, without their previous versions."""

    def __init__(self, module: ModuleType) -> None:
        self._classes: dict[str, set[type]] = {}
        for cls in vars(module).values():
            if isinstance(cls, type) and Entity in cls.__mro__[1:]:
                self._classes.setdefault(getattr(cls, NAME_ATTRIBUTE), set()).add(cls)
        for classes in self._classes.values():
            for cls in [*classes]:
                while cls := getattr(cls, LINEAGE_ATTRIBUTE).previous:
                    classes.discard(cls)
        if not self._classes:
            raise LookupError(f"{module.__name__} defines or imports no subclass of parti.Entity")

    def __getitem__(self, name: str) -> Kind:
        if len(classes := self._classes[name]) > 1:
            names = " and ".join(sorted(cls.__name__ for cls in classes))
            raise LookupError(f"{names} are both called {name}: use a module with only one of them")
        return kind_for(*classes)

    def is_generic_base(self, name: str) -> bool:
        """Return whether a kind has type variables and a subclass, so that it is hardly served."""
        return all(
            getattr(cls, "__parameters__", ()) and cls.__subclasses__()
            for cls in self._classes[name]
        )

    def __contains__(self, name: object) -> bool:
        return name in self._classes

    def __iter__(self) -> Iterator[str]:
        return iter(self._classes)

    def __len__(self) -> int:
        return len(self._classes)
