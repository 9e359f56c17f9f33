"""Build what a release publishes: `python -m tools.dist`. It uploads nothing.

See docs/internals/releasing.md for the files and where each of them goes.
"""

import argparse
import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path

import helm_python

from parti_common.version import VERSION
from tools.images import IMAGES, STEP_S, engine, image_name
from tools.release import REPOSITORY, ROOT, with_absolute_links
from tools.render_manifests import CHART
from tools.sdk_packages import go, npm

ARCHITECTURES = ("amd64", "arm64")
_MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
ARCHITECTURE = _MACHINES.get(platform.machine(), platform.machine())
SUMS = "SHA256SUMS"
_PINNED = re.compile(r"\S+@sha256:[0-9a-f]{64}")


def run(*command: str | Path, folder: Path = ROOT, **variables: str) -> None:
    """Run one build step, with its output visible."""
    subprocess.run(command, cwd=folder, env=os.environ | variables, check=True, timeout=STEP_S)


def packages(out: Path) -> None:
    """Build the source distribution and the platform-independent wheel.

    They are built in a copy whose README has absolute links, because it is the page on the index.
    """
    build = [sys.executable, "-m", "hatchling", "build"]
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch, f"parti-{VERSION}")
        run(*build, "-t", "sdist", "-d", scratch)
        run("tar", "-xf", f"{copy}.tar.gz", "-C", scratch)
        (copy / "PKG-INFO").unlink()
        text = with_absolute_links((copy / "README.md").read_text("utf-8"), "README.md")
        (copy / "README.md").write_text(text, "utf-8")
        run(*build, "-d", out, folder=copy, PARTI_COMPILE="0")


def compiled(out: Path) -> None:
    """Build the profile-guided wheel for this Python and platform."""
    wheel = ["build", "-t", "wheel", "-d", str(out)]
    run(sys.executable, "-m", "hatchling", *wheel, PARTI_COMPILE="profile")


def chart(out: Path) -> None:
    """Package the chart, and copy the manifest for users without Helm."""
    with helm_python.Chart.load(CHART) as loaded:
        loaded.save(out)
    shutil.copy(ROOT / "manifests" / "install.yaml", out)


def is_buildah() -> bool:
    """Return whether the engine is buildah, whose commands differ from Docker's and Podman's."""
    return Path(engine()[0]).name == "buildah"


def pinned_base() -> str:
    """Return the base image by digest, so that a moved tag cannot change it within a release."""
    [default] = re.findall(r"^ARG BASE=(\S+)", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    name = os.environ.get("BASE") or default
    if _PINNED.fullmatch(name):
        return name
    if not name.startswith("localhost/"):  # the prefix of local images in Podman and buildah
        run(*engine(), "pull", name)  # a stored copy may lack security updates
    if is_buildah():
        inspect = ["inspect", "--type=image", "--format={{.FromImage}}@{{.FromImageDigest}}"]
    else:
        inspect = ["image", "inspect", "--format={{index .RepoDigests 0}}"]
    found = subprocess.check_output([*engine(), *inspect, name], text=True, timeout=STEP_S).strip()
    if not _PINNED.fullmatch(found):
        sys.exit(f"{engine()[0]} knows no digest of the base image {name}: it returned {found!r}")
    return re.sub(r":[^:/]+@", "@", found)  # some engines refuse a tag beside a digest


def image_archive(target: str, architecture: str) -> str:
    """Return the file name of an image's archive."""
    return f"parti-{target}-{VERSION}-{architecture}.image.tar"


def images(out: Path) -> None:
    """Build an archive and an SBOM of each image, and write the digest of their base.

    The files are named after this machine's architecture, so that those of several fit one folder.
    """
    base = pinned_base()
    (out / f"base-image-{ARCHITECTURE}.txt").write_text(f"{base}\n")
    arguments = {"BASE": base, "COMPILE": os.environ.get("COMPILE") or "profile"}
    build = [*engine(), "build", *(f"--build-arg={key}={text}" for key, text in arguments.items())]
    # GitHub's registry links a package to the repository that `source` names.
    about = {"source": f"https://{REPOSITORY}", "version": VERSION, "base.name": base}
    labels = [f"--label=org.opencontainers.image.{key}={text}" for key, text in about.items()]
    for target in IMAGES:
        name, archive = image_name(target), out / image_archive(target, ARCHITECTURE)
        run(*build, *labels, "--target", target, "--tag", name, ".", BUILDAH_LAYERS="true")
        if is_buildah():
            run(*engine(), "push", name, f"docker-archive:{archive}:{name}")
        else:
            run(*engine(), "save", "--output", archive, name)
    run(*build, "--target", "sboms", f"--output=type=local,dest={out}", ".", BUILDAH_LAYERS="true")
    for sbom in list(out.glob("*.cdx.json")):
        sbom.rename(out / sbom.name.replace(".cdx", f"-{ARCHITECTURE}.cdx"))


PARTS: dict[str, Callable[[Path], None]] = {
    part.__name__: part for part in (packages, compiled, npm, go, chart, images)
}


def checksums(folder: Path, paths: Iterable[Path]) -> str:
    """Return the checksums of files in a folder, in the format of `sha256sum --check`."""
    lines = []
    for path in sorted(paths):
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        lines.append(f"{digest}  {path.relative_to(folder).as_posix()}\n")
    return "".join(lines)


def main() -> None:
    """Build the parts. The sums come last: a folder without them is not complete."""
    parser = argparse.ArgumentParser(prog="python -m tools.dist", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--out", type=Path, default=ROOT / "dist")
    arguments = parser.parse_args()
    out: Path = arguments.out.resolve()
    if any(out.glob("*")):
        parser.error(f"{out} is not empty: files of another build would be published with these")
    if "images" in arguments.only and not shutil.which(engine()[0]):
        parser.error(f"{engine()[0]} is not installed; ENGINE may name docker, podman or buildah")
    if "npm" in arguments.only and not shutil.which("npm"):
        parser.error("npm is not installed; --only selects the other parts")
    out.mkdir(parents=True, exist_ok=True)
    for part in arguments.only:
        try:
            PARTS[part](out)
        except subprocess.SubprocessError as error:
            sys.exit(f"{part} could not be built: {error}")
    (out / SUMS).write_text(checksums(out, filter(Path.is_file, out.rglob("*"))))
    print((out / SUMS).read_text(), end="")


if __name__ == "__main__":
    main()
