"""Makes the README's relative links absolute, so that they work on a package index.

hatchling runs this whenever it builds parti.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

_LINK = re.compile(r"\]\((?![a-z]+:)(#?)([^)]+)\)")


def with_whole_links(text: str, repository: str) -> str:
    """Point links within the repository at its main branch, those within the page at the page."""

    def whole(found: re.Match[str]) -> str:
        path = f"README.md#{found[2]}" if found[1] else found[2]
        view = "raw" if path.startswith("docs/images/") else "blob"
        return f"]({repository}/{view}/main/{path})"

    return _LINK.sub(whole, text)


class PackageReadme(MetadataHookInterface):
    """Provides the dynamic field `readme` of pyproject.toml."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Set the field `readme`."""
        text = Path(self.root, "README.md").read_text(encoding="utf-8")
        whole = with_whole_links(text, metadata["urls"]["Repository"])
        metadata["readme"] = {"content-type": "text/markdown", "text": whole}
