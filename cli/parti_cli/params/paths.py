"""Paths at the command line: no shell expands the ~ of `--dir=~/x`, or of a file of variables."""

from __future__ import annotations

import os
from typing import Any

import click

from parti_common.text.files import typed_path

__all__ = ["HomePath"]


class HomePath(click.Path):
    """A path that may begin with ~. One that exists as it is written stays as it is."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Give the path, or end with the usage."""
        return super().convert(typed_path(os.fspath(value)), param, ctx)
