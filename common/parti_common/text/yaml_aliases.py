"""Refuse YAML whose aliases expand beyond a limit, before any value is built from it.

Each level of nested aliases multiplies the size, so a few lines can stand for gigabytes.
"""

from typing import Final

import yaml

EXPANDED_BYTES_MAX: Final = 3 << 20  # as much as Kubernetes accepts in a request
EXPANSION_MAX: Final = 32  # times its own size, for a large document such as a List
_NODE_BYTES: Final = 8  # for a value's indentation and punctuation


def check_aliases(root: yaml.Node) -> None:
    """Raise ValueError if the aliases below a node repeat more than both limits allow."""
    sizes: dict[yaml.Node, int] = {}
    repeated = 0

    def size_of(node: yaml.Node) -> int:
        nonlocal repeated
        if node in sizes:
            repeated += sizes[node]
        elif isinstance(node, yaml.ScalarNode):
            sizes[node] = _NODE_BYTES + len(node.value)
        else:
            is_mapping = isinstance(node, yaml.MappingNode)
            inner = [each for pair in node.value for each in pair] if is_mapping else node.value
            sizes[node] = _NODE_BYTES + sum(map(size_of, inner))
        return sizes[node]

    own = size_of(root) - repeated
    if repeated > max(EXPANDED_BYTES_MAX, EXPANSION_MAX * own):
        raise ValueError(
            f"line {root.start_mark.line + 1} begins YAML whose aliases expand to more than "
            f"{EXPANDED_BYTES_MAX >> 20} MiB: nest fewer of them"
        )
