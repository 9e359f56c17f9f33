"""What sources share in reading their settings."""

from __future__ import annotations

import os
from collections.abc import Sequence

from parti_common.typed_text import bare


def servers_of(given: str | Sequence[str] | None, variable: str, default: str) -> list[str]:
    """From a list or from text with commas; without any, from the environment."""
    given = given or os.environ.get(variable, "")
    parts = bare(given).split(",") if isinstance(given, str) else given
    return [server for part in parts if (server := bare(part))] or [default]
