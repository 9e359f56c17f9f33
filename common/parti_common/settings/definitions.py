"""Defines settings as the fields of a dataclass, for the sidecar, the host and the operator."""

from collections.abc import Iterable, Mapping
from dataclasses import MISSING, Field, field
from typing import Any

import msgspec

from parti_common.settings.kinds import BadValueError, Kind, without_quotes


class Setting(msgspec.Struct, frozen=True):
    """The definition of one setting, used for parsing, for `--help` and for the manual."""

    name: str
    kind: Kind
    help_text: str
    default: object  # MISSING if the setting is required
    env_name: str

    @property
    def flag(self) -> str:
        return f"--{self.name.replace('_', '-')}"

    @property
    def help(self) -> str:
        """The help text, followed by the default if there is one."""
        if self.default in (MISSING, "", ()):
            return self.help_text
        return f"{self.help_text} [{self.kind.show(self.default)}]"


def setting(kind: Kind, help_text: str, *, default: Any = MISSING) -> Any:
    """Return the field of a setting."""
    return field(default=default, metadata={"kind": kind, "help": help_text, "default": default})


def adaptive_setting(kind: Kind, help_text: str, *, usually: object) -> Any:
    """Return the field of a setting whose default adapts, and which is None unless it is set.

    The help and the manual show `usually` as its default.
    """
    return field(default=None, metadata={"kind": kind, "help": help_text, "default": usually})


def settings_of(fields: Iterable[Field[Any]], prefix: str) -> tuple[Setting, ...]:
    """Return the definitions of these fields, whose variables begin with `prefix`."""
    return tuple(
        Setting(
            x.name,
            x.metadata["kind"],
            x.metadata["help"],
            x.metadata["default"],
            prefix + x.name.upper(),
        )
        for x in fields
    )


def read_values(
    settings: Iterable[Setting], environ: Mapping[str, str], flags: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return the given values by name. A flag wins over a variable, and an empty variable is unset.

    Raises BadValueError, whose message begins with the flag or the variable.
    """
    values: dict[str, Any] = {}
    for row in settings:
        if flags and row.name in flags:
            source, text = row.flag, flags[row.name]
        elif text := environ.get(row.env_name, "").strip():
            source = row.env_name
        else:
            continue
        try:
            values[row.name] = row.kind.parse(without_quotes(text))
        except BadValueError as error:
            raise BadValueError(f"{source}: {error}") from None
    return values
