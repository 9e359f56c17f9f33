"""A path parameter that expands ~, which shells do not do in `--dir=~/x` or in env files."""

import os
from typing import Any

import click

from parti_common.text.user_input import typed_path, unquoted

__all__ = ["HomePath"]


class HomePath(click.Path):
    """A path whose leading ~ is expanded, unless the path exists as written."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return the expanded path, or fail with a usage error."""
        path = typed_path(os.fspath(value))
        if not os.path.lexists(path):
            try:
                unquoted(path)
            except ValueError as error:
                self.fail(f"{path} {error}", param, ctx)
        return super().convert(path, param, ctx)
