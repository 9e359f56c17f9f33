"""A clone under another owner's name and a new version, and the steps that release it.

The owner's commands come from docs/internals/releasing.md, and the others from the workflow.
"""

import os
import re
import shutil
from pathlib import Path

import yaml

from parti_common.version import VERSION as TODAY
from tests.kube.rehearsal.servers import GIT, INDEX, NPM, REGISTRY, Servers
from tests.kube.testbed.commands import run
from tests.manual.pages import DOCS, ROOT, blocks
from tests.support.docker_engine import BASE, docker_engine
from tests.support.image_archives import write_image
from tests.support.registry import running_registry
from tools.dist import ARCHITECTURE, ARCHITECTURES
from tools.images import IMAGES

BUILD_S = 2_700
# Images need lower case, while Go and npm keep the case. The name also sorts and wraps differently.
OWNER = "Another-Owner-With-A-Rather-Long-Name"
VERSION = f"{TODAY.split('.')[0]}.{int(TODAY.split('.')[1]) + 1}.0"
REMOTE = f"http://{GIT}/parti.git"
IMAGES_AT = f"{REGISTRY}/{OWNER.lower()}"
OTHER_ARCHITECTURE = next(each for each in ARCHITECTURES if each != ARCHITECTURE)
_DESTINATIONS = {
    f"github.com/{OWNER}/parti": f"{GIT}/parti.git",
    f"ghcr.io/{OWNER.lower()}": IMAGES_AT,
    "pypi.org/simple/": f"{INDEX}/simple/",
    "upload.pypi.org/legacy/": f"{INDEX}/",
    "registry.npmjs.org": NPM,
}


def outside(script: str, folder: Path, **variables: str) -> str:
    """Run commands that may download packages. They get no setting of this test run."""
    foreign = re.compile("PARTI_|PYTEST_|PYTHONPATH|MAKE|VIRTUAL_ENV|GIT_(DIR|INDEX)")
    environment = {name: value for name, value in os.environ.items() if not foreign.match(name)}
    command = ["bash", "-ec", f"exec 2>&1\n{script}"]
    return run(command, folder=folder, environment=environment | variables, deadline_s=BUILD_S)


def on_the_page(word: str) -> str:
    """Return the block of commands in releasing.md that has a word."""
    [block] = (each for each in blocks(DOCS / "internals/releasing.md", "sh") if word in each)
    return block


def in_the_workflow(clone: Path, words: str) -> str:
    """Return the command of the clone's workflow that has these words."""
    jobs = yaml.safe_load((clone / ".github/workflows/release.yml").read_text())["jobs"]
    scripts = [step.get("run", "") for job in jobs.values() for step in job["steps"]]
    lines = "\n".join(scripts).replace("\\\n", " ").splitlines()
    [command] = (line for line in lines if words in line)
    return command


def renamed_clone(clone: Path) -> Path:
    """Clone this tree with its uncommitted changes, and give it the new owner and version.

    The folder `trial` beside it gets the npm package that the owner publishes by hand.
    """
    outside(
        f"""git clone --quiet . {clone}; git diff --binary HEAD > {clone}.diff; cd {clone}
        git config user.name Owner; git config user.email owner@localhost
        git config commit.gpgSign false; git checkout -B main
        git apply --index --allow-empty {clone}.diff
        {on_the_page("make owner")}
        .venv/bin/python -m tools.dist --only npm --out ../trial
        {on_the_page("make version")}""",
        ROOT,
        OWNER=OWNER,
        V=VERSION,
    )
    return clone


def push_tag(clone: Path, servers: Servers) -> None:
    """Create the remote, and push the history and the release's tag to it."""
    servers.run(f"git init --bare --initial-branch=main {servers.folder}/git/parti.git")
    script = f"git remote set-url origin {REMOTE}\n{on_the_page('git tag')}"
    servers.run(script, clone, V=VERSION)


def build(clone: Path) -> None:
    """Fill the clone's `dist` as the workflow's jobs do, but without compiling.

    Stand-ins take the place of the other architecture's images and of the compiled wheels.
    """
    names = {"PUSHED_TAG": f"v{VERSION}", "GITHUB_REPOSITORY": f"{OWNER}/parti"}
    outside(in_the_workflow(clone, "tools.release"), clone, **names)
    _build_images(clone)
    dist, images = clone / "dist", (clone / "dist").rename(clone.with_name("images"))
    outside(in_the_workflow(clone, "--only packages"), clone)
    for path in images.iterdir():
        path.replace(dist / path.name)
    for target in IMAGES:
        name = f"parti-{target}-{VERSION}-{OTHER_ARCHITECTURE}.image.tar"
        write_image(dist / name, OTHER_ARCHITECTURE, target)
    for platform in ("macosx_11_0_arm64", "linux_x86_64"):
        plain = dist / f"parti-{VERSION}-py3-none-any.whl"
        shutil.copy(plain, dist / f"parti-{VERSION}-cp314-cp314-{platform}.whl")


def _build_images(clone: Path) -> None:
    """Build with Docker. A release pins its base by digest, which only a registry gives it."""
    (folder := clone.with_name("base")).mkdir(exist_ok=True)
    with docker_engine(clone.with_name("docker")) as docker, running_registry(folder) as registry:
        docker.run("tag", BASE, f"{registry}/{BASE}")
        docker.run("push", f"{registry}/{BASE}")
        given = {
            name: docker.environment[name] for name in ("PATH", "DOCKER_HOST", "DOCKER_CONFIG")
        }
        given |= {"ENGINE": "docker", "BASE": f"{registry}/{BASE}", "COMPILE": "0"}
        outside(in_the_workflow(clone, "--only images"), clone, **given)


def publish_command(clone: Path) -> str:
    """Return the workflow's command, with loopback in the place of each destination."""
    words = in_the_workflow(clone, "tools.publish").split()
    assert set(_DESTINATIONS) <= set(words)
    return " ".join(_DESTINATIONS.get(word, word) for word in words)
