"""The settings file: YAML, of which every value is taken as it was typed.

YAML makes numbers of words that look like some: of 032 the octal 26, of 12:30 the 750 minutes. So
values stay text here, and a setting makes of it what it needs. Releases up to 0.1 took what YAML
made of them; where that was another name, `formerly` has it.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec
import yaml
from msgspec.structs import replace

from parti_common.text.user_input import with_plain_spaces

_INTEGER = "tag:yaml.org,2002:int"
_NOTHING = "tag:yaml.org,2002:null"


class SettingsFileError(ValueError):
    """The file as a whole cannot be used; the words follow its name."""


class Written(msgspec.Struct, frozen=True):
    """A value of the file."""

    raw: object  # text, a list of texts, or None where nothing was written
    quoted: bool = False  # then everything in it is meant
    formerly: str = ""
    twice: str = ""  # why it is not certain that this value is meant


def read_settings(text: str) -> dict[str, Written]:
    """What the file says, by name. Raises SettingsFileError."""
    loader = _loader(with_plain_spaces(text))
    try:
        node = loader.get_single_node()
        if node is None or node.tag == _NOTHING:  # nothing but comments, perhaps below `---`
            return {}
        if not isinstance(node, yaml.MappingNode):
            raise SettingsFileError("must hold settings as `name: value`")
        own = _settings(loader, node)
        loader.flatten_mapping(node)  # what is merged in (<<) gives way to what stands here
        merged = {str(name.value): _written(loader, value) for name, value in node.value}
        own.pop("<<", None)
        return merged | own
    except yaml.YAMLError as error:
        raise SettingsFileError(f"is not YAML: {' '.join(str(error).split())}") from error
    finally:
        loader.dispose()


def _loader(text: str) -> yaml.SafeLoader:
    try:
        return yaml.SafeLoader(text)
    except yaml.reader.ReaderError as error:
        line, found = text.count("\n", 0, error.position) + 1, text[error.position]
        words = f"is not YAML: line {line} holds {found!a}, which is not printable"
        raise SettingsFileError(words) from None


def _settings(loader: yaml.SafeLoader, node: yaml.MappingNode) -> dict[str, Written]:
    """The last value of each name, as YAML has it, which says if it hides another one."""
    settings: dict[str, Written] = {}
    lines: dict[str, int] = {}
    for name_node, value in node.value:
        name, line, written = (
            str(name_node.value),
            name_node.start_mark.line + 1,
            _written(loader, value),
        )
        before = settings.get(name)
        if before is not None and (before.twice or before.raw != written.raw):
            written = replace(written, twice=f"has two values, in lines {lines[name]} and {line}")
        settings[name], lines[name] = written, line
    return settings


def _written(loader: yaml.SafeLoader, node: yaml.Node) -> Written:
    if isinstance(node, yaml.SequenceNode):
        return Written([_as_typed(item) for item in node.value])
    if not isinstance(node, yaml.ScalarNode):
        return Written({})
    if node.style is not None:
        return Written(node.value, quoted=True)
    if node.tag == _NOTHING:
        return Written(None)
    if node.tag == _INTEGER:
        with suppress(ValueError):  # 0x_ looks like a number to YAML alone
            number = str(loader.construct_yaml_int(node))
            return Written(node.value, formerly=number if number != node.value else "")
    return Written(node.value)


def _as_typed(item: yaml.Node) -> str:
    """Also where YAML sees more than text, as in `- host: 5101`: a complaint quotes it."""
    if isinstance(item, yaml.ScalarNode):
        return str(item.value)
    text = item.start_mark.buffer
    assert text is not None, "the loader was given text"
    return text[item.start_mark.pointer : item.end_mark.pointer].strip("\0 \n")
