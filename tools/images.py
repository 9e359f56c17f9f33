"""Build the images, push them to a registry, and print the Helm flags that use them.

`make images` runs this. It needs only a container engine and the standard library of Python 3.9,
which macOS has. That has no tomllib.
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
IMAGES = ("sidecar", "operator", "example")
# The chart and the samples name their images after this registry.
DEFAULT_REGISTRY = "ghcr.io/parti-dev"
VERSION = re.findall(r'(?m)^version = "(.+)"', (ROOT / "pyproject.toml").read_text("utf-8"))[0]
STEP_S = 3_600
_REGISTRY = re.compile(r"[A-Za-z0-9.-]+(:\d+)?(/[a-z0-9._-]+)*")
_REMEDIES = {
    "build": "If the base image cannot be pulled, name a copy of it with BASE."
    " If the engine does not run, name another with ENGINE.",
    "push": "Check REGISTRY, and that the engine is logged in to it and trusts its certificate.",
}


def engine() -> list[str]:
    """Return the command that builds images."""
    return shlex.split(os.environ.get("ENGINE", "")) or ["docker"]


def image_name(target: str, registry: str = DEFAULT_REGISTRY, tag: str = VERSION) -> str:
    """Return the name of the image of a Dockerfile's target."""
    return f"{registry}/parti-{target}:{tag}"


def helm_flags(registry: str, tag: str) -> str:
    """Return the flags with which the chart uses these images."""
    return " ".join(
        f"--set {value}.repository={registry}/parti-{target} --set-string {value}.tag={tag}"
        for value, target in (("image", "operator"), ("sidecarImage", "sidecar"))
    )


def _run(step: str, image: str, *arguments: str) -> None:
    """Run one step of the engine for an image, and exit with a remedy if it fails.

    The engine's output goes to stderr, so that stdout has only the Helm flags.
    """
    environment = {"BUILDAH_LAYERS": "true", **os.environ}  # the images share most of their layers
    command = [*engine(), step, *arguments]
    try:
        subprocess.run(
            command, cwd=ROOT, env=environment, stdout=sys.stderr, check=True, timeout=STEP_S
        )
    except subprocess.TimeoutExpired:
        sys.exit(f"cannot {step} {image}: {command[0]} did not finish within {STEP_S} s")
    except subprocess.CalledProcessError:
        sys.exit(f"cannot {step} {image}: see the error of {command[0]} above. {_REMEDIES[step]}")


def main() -> None:
    """Build all images before pushing any, so that a failed build leaves the registry unchanged."""
    parser = argparse.ArgumentParser(prog="make images", description=__doc__)
    for option in ("registry", "tag", "platform", "base", "compile"):
        parser.add_argument(f"--{option}", default="", help=f"make's {option.upper()}")
    given = parser.parse_args()
    registry, tag = given.registry.rstrip("/") or DEFAULT_REGISTRY, given.tag or VERSION
    if not _REGISTRY.fullmatch(registry):
        parser.error(f"REGISTRY is HOST[:PORT][/path], without a scheme, not {given.registry!r}")
    if not shutil.which(engine()[0]):
        parser.error(f"{engine()[0]} is not installed; ENGINE may name docker, podman or buildah")
    options = {
        "--platform=": given.platform,
        "--build-arg=BASE=": given.base,
        "--build-arg=COMPILE=": given.compile,
    }
    chosen = [option + value for option, value in options.items() if value]
    names = {target: image_name(target, registry, tag) for target in IMAGES}
    for target, name in names.items():
        _run("build", name, *chosen, "--target", target, "--tag", name, ".")
    if given.registry:
        for name in names.values():
            _run("push", name, name)
    done = "Pushed" if given.registry else "Built"
    sys.stderr.write(f"{done} {', '.join(names.values())}. The flags for Helm are:\n")
    print(helm_flags(registry, tag))


if __name__ == "__main__":
    main()
