"""Paths at the command line: no shell expands the ~ of `--dir=~/x`, or of a file of variables."""

from __future__ import annotations

import os
from typing import Any

import click

__all__ = ["HomePath"]


class HomePath(click.Path):
    """A path that may begin with ~. One that exists as it is written stays as it is."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Give the path, or end with the usage."""
        if not os.path.lexists(value):
            value = os.path.expanduser(value)  # noqa: PTH111 - keeps "" and unknown homes
        return super().convert(value, param, ctx)
