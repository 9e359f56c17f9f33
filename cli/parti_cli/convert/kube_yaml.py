"""Read and write YAML with the types that kubectl gives to plain values. Pure.

PyYAML and kubectl differ: kubectl reads `12:30` and `2024-01-01` as text, but `y`, `08` and `1e3`
as a boolean and numbers. A manifest must mean the same after it has passed through here.
"""

import re
import sys
import textwrap
from collections.abc import Iterator, Mapping
from typing import Any, Final

import yaml

from parti_common.text.yaml_aliases import check_aliases
from parti_common.text.yaml_loader import Loader

__all__ = ["FieldPath", "dump", "load_all"]

FieldPath = tuple[str | int, ...]  # the keys and positions that lead to a value

_TAG: Final = "tag:yaml.org,2002:"
_TRUE: Final = "y|Y|yes|Yes|YES|true|True|TRUE|on|On|ON"
_OCTAL: Final = r"[-+]?0[0-7_]+"
_TYPES: Final = {
    "null": r"~|null|Null|NULL|",
    "bool": f"{_TRUE}|n|N|no|No|NO|false|False|FALSE|off|Off|OFF",
    "int": rf"{_OCTAL}|[-+]?(?:0|[1-9][0-9_]*|0[xX][0-9a-fA-F]+|0[oO][0-7]+|0[bB][01]+)",
    # A longer exponent, as in the commit 12e4567, overflows. kubectl then takes it for text.
    "float": r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-2]?[0-9]{1,2})?",
    "merge": r"<<",
}
_MAY_BE_TYPED: Final = re.compile(rf"[yYnN]|[-+._0-9eE]+|[-+]?0[xXoObB]\w+|{_TYPES['int']}")
_COMMENT_COLUMNS: Final = 100


class _Loader(Loader):
    """A loader that resolves plain values as kubectl does."""

    yaml_implicit_resolvers = {  # noqa: RUF012 - PyYAML's class attribute
        None: [(_TAG + name, re.compile(f"(?:{form})$")) for name, form in _TYPES.items()]
    }


def _boolean(_loader: _Loader, node: yaml.ScalarNode) -> bool:
    return re.fullmatch(_TRUE, node.value) is not None


def _integer(_loader: _Loader, node: yaml.ScalarNode) -> int:
    return int(node.value.replace("_", ""), 8 if re.fullmatch(_OCTAL, node.value) else 0)


_Loader.add_constructor(_TAG + "bool", _boolean)
_Loader.add_constructor(_TAG + "int", _integer)


def load_all(text: str | bytes) -> Iterator[Any]:
    """Yield the documents of a text. Raises YAMLError and ValueError."""
    loader = _Loader(text)
    while loader.check_node():
        node = loader.get_node()
        assert node is not None, "the loader has announced a document"
        keys = (key for key, _ in node.value) if isinstance(node, yaml.MappingNode) else ()
        # A repeated key replaces the first, which here would hide a whole object.
        for again in [key for key in keys if key.value == "kind"][1:]:
            line = again.start_mark.line + 1
            raise ValueError(f"line {line} has a second kind: separate objects by a line with ---")
        check_aliases(node)
        yield loader.construct_document(node)


class _Dumper(yaml.SafeDumper):
    """A dumper that indents lists, and repeats a value instead of referring to it."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:  # noqa: ARG002, FBT001, FBT002 - PyYAML's signature
        super().increase_indent(flow, indentless=False)

    def ignore_aliases(self, data: Any) -> bool:  # noqa: ARG002 - PyYAML's signature
        return True


def _text(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    style = "|" if "\n" in text else '"' if _MAY_BE_TYPED.fullmatch(text) else None
    return dumper.represent_scalar(_TAG + "str", text, style)


_Dumper.add_representer(str, _text)


def dump(document: Mapping[str, Any], comments: Mapping[FieldPath, str]) -> str:
    """Return the document as ASCII, with each comment above the field at its path.

    Other characters are escaped, so that no shell's redirection can change them.
    """
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=False, width=sys.maxsize)
    root, lines = yaml.compose(text, Loader), text.splitlines()
    assert root is not None, "the text has a document"
    for path, comment in comments.items():
        at = _line_of(root, path)
        own = lines[at].rpartition("\n")[2]
        start = " " * (len(own) - len(own.lstrip())) + "# "
        escaped = comment.encode("unicode_escape").decode()
        wrapped = textwrap.wrap(escaped, _COMMENT_COLUMNS - len(start), break_on_hyphens=False)
        lines[at] = "".join(f"{start}{line}\n" for line in wrapped) + lines[at]
    return "\n".join(lines)


def _line_of(node: yaml.Node, path: FieldPath) -> int:
    first = node
    for step in path:
        if isinstance(step, int):
            first = node = node.value[step]
        else:
            first, node = next(pair for pair in node.value if pair[0].value == step)
    return int(first.start_mark.line)
