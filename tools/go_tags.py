"""Publish the Go modules as tags of the repository, for `tools.publish`.

In the tree, the modules find each other by folder, so that projects which use a clone never have to
change their go.mod. A fetched module must name versions instead. So the tags belong to a child of
the release's commit, which changes only that and is on no branch. Its author and date are those of
its parent, so every run makes the same commit.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tools.release import REPOSITORY, ROOT, SEMVER, TAG
from tools.sdk_packages import GO_MODULES, STEP_S, with_real_versions

FOLDERS = [module.removeprefix(f"{REPOSITORY}/") for module in GO_MODULES]
TAGS = [f"refs/tags/{folder}/v{SEMVER}" for folder in FOLDERS]


def _git(*arguments: str, given: str = "", **variables: str) -> str:
    return subprocess.check_output(
        ["git", *arguments],
        cwd=ROOT,
        env=os.environ | variables,
        input=given,
        encoding="utf-8",
        timeout=STEP_S,
    ).strip()


def _commit() -> str:
    """Create the commit of the modules, without touching the working tree or the index."""
    with tempfile.TemporaryDirectory() as scratch:
        index = str(Path(scratch, "index"))
        _git("read-tree", "HEAD", GIT_INDEX_FILE=index)
        for folder in FOLDERS:
            text = with_real_versions(_git("show", f"HEAD:{folder}/go.mod") + "\n")
            blob = _git("hash-object", "-w", "--stdin", given=text)
            entry = f"100644,{blob},{folder}/go.mod"
            _git("update-index", "--cacheinfo", entry, GIT_INDEX_FILE=index)
        tree = _git("write-tree", GIT_INDEX_FILE=index)
    identity = {
        f"GIT_{role}_{field}": _git("log", "-1", "--no-show-signature", f"--format={form}")
        for role in ("AUTHOR", "COMMITTER")
        for field, form in (("NAME", "%cn"), ("EMAIL", "%ce"), ("DATE", "%cI"))
    }
    message = f"Name the Go modules' versions for {TAG}\n"
    return _git("commit-tree", "--no-gpg-sign", "-p", "HEAD", tree, given=message, **identity)


def push(remote: str) -> None:
    """Push all tags or none. Exit if the remote's release is another commit than this one."""
    listed = _git("ls-remote", "--tags", remote).splitlines()
    known = {name: commit for commit, name in map(str.split, listed)}
    tagged = known.get(f"refs/tags/{TAG}^{{}}") or known.get(f"refs/tags/{TAG}")
    if tagged != (head := _git("rev-parse", "HEAD")):
        sys.exit(f"the tag {TAG} of {remote} must name {head}, but names {tagged or 'nothing'}")
    commit = _commit()
    if any(known.get(tag, commit) != commit for tag in TAGS):
        sys.exit(f"{TAG} was published from another commit; release this one as a new version")
    try:
        _git("push", "--atomic", remote, *(f"{commit}:{tag}" for tag in TAGS))
    except subprocess.CalledProcessError:
        print(
            "If GitHub asks for the permission `workflows`, no branch has this release's workflows "
            f"any more. Create one: git push origin '{TAG}^{{}}:refs/heads/release-{SEMVER}'",
            file=sys.stderr,
        )
        raise
