"""The loader for YAML of any size: libyaml, which is several times faster than PyYAML's parser."""

from typing import Final

import yaml

DEPTH_MAX: Final = 500


class Loader(yaml.CSafeLoader):
    """A safe loader that limits the nesting, which would otherwise overflow the stack in C."""

    _depth = 0

    def descend_resolver(self, current_node: yaml.Node | None, current_index: object) -> None:  # noqa: ARG002 - PyYAML's signature
        """Count a level. The composer calls this before each node."""
        self._depth += 1
        if self._depth > DEPTH_MAX and current_node is not None:
            problem = f"found more than {DEPTH_MAX} levels of nesting"
            raise yaml.MarkedYAMLError(problem=problem, problem_mark=current_node.start_mark)

    def ascend_resolver(self) -> None:
        """Leave a level."""
        self._depth -= 1
