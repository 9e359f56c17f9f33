"""The types of values that only the operator's settings have: Kubernetes names and labels."""

import re

import msgspec

from parti_common.settings.kinds import BadValueError

_NAME = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


class Name(msgspec.Struct, frozen=True):
    """The name of a namespace or a Lease."""

    label: str = "NAME"

    def parse(self, raw: object) -> object:
        if not _NAME.fullmatch(str(raw)):
            raise BadValueError(f"must be a valid Kubernetes name, not {raw!r}")
        return raw

    def show(self, value: object) -> object:
        return value


class Names(Name, frozen=True):
    """Distinct names, separated by commas or spaces."""

    label: str = "NAME,..."

    def parse(self, raw: object) -> object:
        return tuple(dict.fromkeys(map(super().parse, re.findall(r"[^,;\s]+", str(raw)))))


class Labels(msgspec.Struct, frozen=True):
    """A JSON object of strings, as pairs."""

    label: str = "JSON"

    def parse(self, raw: object) -> object:
        try:
            return tuple(msgspec.json.decode(str(raw) or "{}", type=dict[str, str]).items())
        except ValueError:
            raise BadValueError(f"must be a JSON object of strings, not {raw!r}") from None

    def show(self, value: object) -> object:
        return value
