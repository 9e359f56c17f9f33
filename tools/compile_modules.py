"""Compile the busiest modules with mypyc: `python tools/compile_modules.py FOLDER`.

The folder gets a copy of all packages, with an extension module beside each compiled source file.
Python prefers that one, so `PYTHONPATH=FOLDER` runs parti compiled. Nothing is written beside the
sources, where it would hide later edits. Libraries whose C code is unchanged are not built again.
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import shutil
import tomllib
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
WORK = ".mypyc"  # within the folder: C code, object files and finished libraries


def settings() -> dict[str, Any]:
    """Return the `tool` table of pyproject.toml."""
    return dict(tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"])


def libraries() -> dict[str, list[str]]:
    """Return the modules of each shared library, keyed by the library's name."""
    return dict(settings()["parti"]["compiled"])


def copy_packages(folder: Path) -> None:
    """Lay the packages out side by side, as they are installed."""
    for library in folder.glob("*__mypyc.*"):
        library.unlink()
    for package in settings()["hatch"]["build"]["targets"]["wheel"]["packages"]:
        copy = folder / Path(package).name
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(ROOT / package, copy, ignore=shutil.ignore_patterns("__pycache__"))


def build_library(folder: Path, package: str) -> None:
    """Compile one library into the folder. mypyc exits the process on failure."""
    from mypyc.build import mypycify  # noqa: PLC0415 - a plain build has neither
    from setuptools import setup  # noqa: PLC0415

    sources = [f"{module.replace('.', '/')}.py" for module in libraries()[package]]
    # `make verify` checks the types of the rest, with all the packages that it imports.
    options = ["--config-file=", "--follow-imports=silent", "--ignore-missing-imports"]
    work = f"{WORK}/{package}"
    options.append(f"--cache-dir={work}/cache")  # parallel builds would lock a shared cache
    with contextlib.chdir(folder):
        extensions = mypycify(
            [*options, *sources],
            opt_level="2",
            debug_level="0",
            strip_asserts=False,  # assertions protect the guarantees
            group_name=package,
            target_dir=work,
        )
        command = ["--quiet", "build_ext", "--inplace", "-b", f"{work}/lib", "-t", f"{work}/temp"]
        setup(name=package, packages=[], ext_modules=extensions, script_args=command)


def main() -> None:
    """Build all libraries, each in a process of its own: mypyc keeps state between runs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    folder: Path = parser.parse_args().folder.resolve()
    if any(folder.glob("*")) and not (folder / WORK).is_dir():
        parser.error(f"{folder} holds other files; name a new folder")
    (folder / WORK).mkdir(parents=True, exist_ok=True)
    copy_packages(folder)
    fresh = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(os.cpu_count(), fresh, max_tasks_per_child=1) as pool:
        for job in [pool.submit(build_library, folder, package) for package in libraries()]:
            job.result()


if __name__ == "__main__":
    main()
