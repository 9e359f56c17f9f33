"""Describe an error of PyYAML in one line."""

from __future__ import annotations

import re

import yaml


def yaml_problem(error: Exception) -> str:
    """Return the cause and its position, and the remedy for a file in another encoding."""
    if isinstance(error, yaml.reader.ReaderError):
        return (
            f"position {error.position} holds {error.character:#04x}, which is not printable "
            "text: save the file in UTF-8"
        )
    return " ".join(re.sub(r'in "<\w+ string>", ', "in ", str(error)).split())
