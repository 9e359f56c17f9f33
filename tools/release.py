"""The names and texts of a release: `python -m tools.release TAG OWNER/REPOSITORY`.

The command fails if this commit cannot be released under that tag and from that repository. The
workflow runs it first, because the builds take an hour.
"""

import argparse
import posixpath
import re
import sys
from pathlib import Path

from parti_common.version import VERSION

ROOT = Path(__file__).resolve().parent.parent
REPOSITORY = "github.com/parti-dev/parti"
OWNER = REPOSITORY.split("/")[1]
TAG = f"v{VERSION}"
IS_DEVELOPMENT = ".dev" in VERSION
_CODE_OR_LINK = re.compile(
    r"^```.*?^```$|`[^`\n]*`|\]\((?![a-z]+:)([^)#\s]*)", re.MULTILINE | re.DOTALL
)
_PICTURES = (".svg", ".png")


def semver(version: str) -> str:
    """Return a version in the spelling of Helm, npm and Go."""
    return version.replace(".dev", "-dev")


SEMVER = semver(VERSION)


def with_absolute_links(text: str, path: str) -> str:
    """Return the text of the page at `path`, with links that lead to the files of this tag.

    Package indexes and the release page cannot resolve a relative link.
    """

    def absolute(found: re.Match[str]) -> str:
        if found[1] is None:
            return found[0]
        target = posixpath.join(posixpath.dirname(path), found[1]) if found[1] else path
        view = "raw" if target.endswith(_PICTURES) else "blob"
        return f"](https://{REPOSITORY}/{view}/{TAG}/{posixpath.normpath(target)}"

    return _CODE_OR_LINK.sub(absolute, text)


def notes(changelog: str) -> str:
    """Return the changelog's section for this version, without its heading."""
    heading = f"{VERSION.partition('.dev')[0]}{', unreleased' if IS_DEVELOPMENT else ''}"
    sections = dict(part.partition("\n")[::2] for part in changelog.split("\n## "))
    if not (section := sections.get(heading, "").strip()):
        sys.exit(f"CHANGELOG.md has no text under the heading '## {heading}'")
    return with_absolute_links(section, "CHANGELOG.md") + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.release", description=__doc__)
    parser.add_argument("tag", help="empty for a trial, which publishes nothing")
    parser.add_argument("repository")
    given = parser.parse_args()
    if given.tag not in (TAG, ""):
        sys.exit(f"this commit needs the tag {TAG}, not {given.tag}; see `make version`")
    if f"github.com/{given.repository}" != REPOSITORY:
        sys.exit(f"this commit names {REPOSITORY}, not {given.repository}; see `make owner`")
    print(notes((ROOT / "CHANGELOG.md").read_text("utf-8")), end="")


if __name__ == "__main__":
    main()
