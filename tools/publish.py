"""Publish the files that `tools.dist` built: `python -m tools.publish`, as release.yml calls it.

No destination has a default, so nothing is published by accident. Each client finds its own
credentials. Whatever is already published stays as it is, so a failed run can be repeated, even
with files that were built again.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

import helm_python

from parti_common.version import VERSION
from tools import go_tags, publish_rights
from tools.dist import ARCHITECTURES, checksums, image_archive
from tools.images import IMAGES, STEP_S, image_name
from tools.publish_rights import LOOKUP_S
from tools.release import IS_DEVELOPMENT, ROOT, SEMVER, TAG, notes

CHART = f"parti-{SEMVER}.tgz"
NPM_PACKAGE = f"npm/parti-{SEMVER}.tgz"
PLAIN_PACKAGES = (f"parti-{VERSION}-py3-none-any.whl", f"parti-{VERSION}.tar.gz")
DESTINATIONS = {
    "git": "the repository, which has the release's tag and gets those of the Go modules",
    "registry": "the registry and path for the images, and for the chart below `charts`",
    "index": "the simple API of the Python package index",
    "upload": "the address at which that index accepts files",
    "npm": "the npm registry",
}


def url(address: str) -> str:
    """Return the URL of an address without a scheme. Only loopback is reached without TLS."""
    is_loopback = re.match(r"(127\.0\.0\.1|localhost)([:/]|$)", address)
    return f"{'http' if is_loopback else 'https'}://{address}"


def run(*command: str | Path) -> str:
    """Run a client and return its output. Its messages stay visible."""
    return subprocess.check_output(command, text=True, timeout=STEP_S).strip()


def look_up(*command: str, absent: str) -> str:
    """Return a client's output, or "" if its error matches `absent`. Any other error is raised."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=LOOKUP_S, check=False)
    if done.returncode and not re.search(absent, done.stderr):
        sys.stderr.write(done.stderr)
        done.check_returncode()
    return "" if done.returncode else done.stdout.strip()


def listing(address: str) -> str:
    """Return a package's page on an index, or "" if the index does not know the package."""
    try:
        with urllib.request.urlopen(url(address), timeout=LOOKUP_S) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        with error:
            if error.code != 404:
                raise
        return ""


def digest(reference: str) -> str:
    """Return the digest of an image or chart, or "" if the registry does not have it."""
    return look_up("crane", "digest", reference, absent="(MANIFEST|NAME)_UNKNOWN")


def is_new(name: str, published: object) -> bool:
    """Return whether something has yet to be published, and say so."""
    print(f"{name} is already published" if published else f"publishing {name}", flush=True)
    return not published


def architecture_of(archive: Path) -> str:
    """Return the architecture of the image in an archive of `docker save`."""
    with tarfile.open(archive) as opened:
        manifest = opened.extractfile("manifest.json")
        config = manifest and opened.extractfile(json.load(manifest)[0]["Config"])
        return str(json.load(config)["architecture"]) if config else ""


def check_files(folder: Path) -> None:
    """Exit unless the folder has a whole release, because no part can be taken back."""
    archives = {image_archive(image, each): each for image in IMAGES for each in ARCHITECTURES}
    needed = [*archives, *PLAIN_PACKAGES, CHART, NPM_PACKAGE, "install.yaml"]
    if missing := [name for name in needed if not (folder / name).is_file()]:
        sys.exit(f"{folder} lacks {', '.join(missing)}")
    for name, architecture in archives.items():
        if (found := architecture_of(folder / name)) != architecture:
            sys.exit(f"{name} holds an image for {found}")


def check_rights(registry: str, upload: str, npm_registry: str) -> None:
    """Fail if a destination refuses parti's name or this publisher. Nothing is published."""
    if not listing(f"{npm_registry.rstrip('/')}/parti"):
        sys.exit(
            f"{npm_registry} has no package parti, and a workflow cannot create one: "
            "publish a first version by hand, as docs/internals/releasing.md says"
        )
    names = [image_name(target, registry).rpartition(":")[0] for target in IMAGES]
    for name in (*names, f"{registry}/charts/parti"):
        publish_rights.check_registry(url(name))
    if publish_rights.has_identity():
        publish_rights.check_npm(url(npm_registry))
        publish_rights.check_index(url(upload))
    else:
        print("Outside a workflow, only the uploads check the rights on npm and the index.")


def images(folder: Path, registry: str) -> None:
    """Push each architecture's image under a tag of its own, and then their index."""
    for target in IMAGES:
        name = image_name(target, registry)
        if is_new(name, digest(name)):
            pushed = [
                run("crane", "push", folder / image_archive(target, each), f"{name}-{each}")
                for each in ARCHITECTURES
            ]
            parts = [f"--manifest={reference}" for reference in pushed]
            run("crane", "index", "append", "--docker-empty-base", *parts, f"--tag={name}")


def chart(folder: Path, registry: str) -> None:
    """Push the chart. Helm uses the credentials of Docker's configuration, as crane does."""
    name = f"{registry}/charts/parti:{SEMVER}"
    if is_new(name, digest(name)):
        with helm_python.RegistryClient(plain_http=url(registry).startswith("http:")) as client:
            client.push(folder / CHART, f"oci://{registry}/charts")


def python_packages(folder: Path) -> list[Path]:
    """Return the packages for the index. It refuses a wheel for one machine's C library."""
    compiled = sorted(folder.glob(f"parti-{VERSION}-cp*.whl"))
    portable = [path for path in compiled if "-linux_" not in path.name]
    return [*portable, *(folder / name for name in PLAIN_PACKAGES)]


def packages(folder: Path, index: str, upload: str) -> None:
    """Upload the missing wheels and source distribution. In a workflow, uv needs no password."""
    page = listing(f"{index.rstrip('/')}/parti/")
    if new := [path for path in python_packages(folder) if is_new(path.name, path.name in page)]:
        run(sys.executable, "-m", "uv", "publish", f"--publish-url={url(upload)}", *new)


def npm(folder: Path, registry: str) -> None:
    """Publish the TypeScript SDK. A development version does not become the default one."""
    versions = json.loads(listing(f"{registry.rstrip('/')}/parti") or "{}").get("versions", {})
    if is_new(NPM_PACKAGE, SEMVER in versions):
        tag = ["--tag=next"] if IS_DEVELOPMENT else []
        run("npm", "publish", folder / NPM_PACKAGE, f"--registry={url(registry)}", *tag)


def page(folder: Path, repository: str, text: str) -> None:
    """Create the release page. It stays a draft until it has all its files."""
    release = [TAG, f"--repo={repository.removesuffix('.git')}"]
    state = ["--json=isDraft", "--jq=.isDraft"]
    is_draft = look_up("gh", "release", "view", *release, *state, absent="release not found")
    if not is_new("the release page", is_draft == "false"):
        return
    files = [*python_packages(folder), folder / CHART, folder / "install.yaml"]
    files += sorted([*folder.glob("*.cdx.json"), *folder.glob("base-image-*.txt")])
    with tempfile.TemporaryDirectory() as scratch:
        (sums := Path(scratch, "SHA256SUMS")).write_text(checksums(folder, files))
        (body := Path(scratch, "notes.md")).write_text(text, "utf-8")
        if not is_draft:
            options = [f"--title=parti {VERSION}", f"--notes-file={body}", "--verify-tag"]
            options += ["--prerelease"] if IS_DEVELOPMENT else []
            run("gh", "release", "create", *release, "--draft", *options)
        run("gh", "release", "upload", *release, "--clobber", *files, sums)
    run("gh", "release", "edit", *release, "--draft=false")


def image_digests(registry: str) -> str:
    """Return the published images in the format of `sha256sum`, for their provenance."""
    names = {target: image_name(target, registry) for target in IMAGES}
    return "".join(
        f"{digest(name).removeprefix('sha256:')}  {name.rpartition(':')[0]}\n"
        for name in names.values()
    )


def main() -> None:
    """Publish each part before those that name it.

    The Go tags come first. They depend on the commit, so they refuse a release tag that was moved
    after a part had been published. Their push also needs the same right as the release page.
    """
    parser = argparse.ArgumentParser(prog="python -m tools.publish", description=__doc__)
    parser.add_argument("folder", type=Path, help="the built files of all platforms")
    for name, meaning in DESTINATIONS.items():
        parser.add_argument(f"--{name}", required=True, metavar="HOST/PATH", help=meaning)
    given = parser.parse_args()
    if wrong := [name for name in DESTINATIONS if "://" in getattr(given, name)]:
        parser.error(f"--{wrong[0]} is HOST[:PORT][/path], without a scheme")
    if missing := [name for name in ("git", "crane", "npm", "gh") if not shutil.which(name)]:
        parser.error(f"not installed: {', '.join(missing)}")
    folder: Path = given.folder.resolve()
    check_files(folder)
    text = notes((ROOT / "CHANGELOG.md").read_text("utf-8"))
    try:
        check_rights(given.registry, given.upload, given.npm)
        go_tags.push(url(given.git))
        images(folder, given.registry)
        chart(folder, given.registry)
        packages(folder, given.index, given.upload)
        npm(folder, given.npm)
        page(folder, given.git, text)
        (folder / "images.sha256").write_text(image_digests(given.registry))
    except (subprocess.SubprocessError, OSError, helm_python.HelmError) as error:
        sys.exit(f"{TAG} is not completely published: {error}\nRepair the cause, and run it again.")
    print(f"{TAG} is published.")


if __name__ == "__main__":
    main()
