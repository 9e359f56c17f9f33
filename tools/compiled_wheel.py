"""With `PARTI_COMPILE=1` a wheel carries compiled modules beside their sources.

hatchling runs this whenever it builds a wheel. Without the variable the wheel is plain Python and
needs no compiler. With it, a failure to compile fails the build. `PARTI_COMPILE=profile` also
optimises the modules for a profile, which it records first.
"""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_BUILDS = {"": "", "0": "", "false": "", "1": "compiled", "true": "compiled", "profile": "profiled"}


def wanted_build() -> str:
    """Return the folder in build/ of the modules that `PARTI_COMPILE` asks for, or "" for none."""
    value = os.environ.get("PARTI_COMPILE", "").strip().lower()
    if value not in _BUILDS:
        raise ValueError(f"PARTI_COMPILE must be 1, 0 or profile, not {value!r}")
    return _BUILDS[value]


class CompiledWheel(BuildHookInterface):  # type: ignore[type-arg]  # its parameters vary by version
    """Adds the extension modules, and tags the wheel for this Python and platform."""

    def dependencies(self) -> list[str]:
        """Return the packages that an isolated build needs besides hatchling."""
        needed = list(self.config["compiler"]) if wanted_build() else []
        if wanted_build() == "profiled":  # the training runs sidecars
            project = self.metadata.core
            needed += [*project.dependencies, *project.optional_dependencies["sidecar"]]
        return needed

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the `.proto` files and compile. An editable install stays plain, for edits."""
        if version == "editable":
            return
        protocol = Path(self.root, "proto", "parti")
        build_data["force_include"][str(protocol)] = "parti_proto/include/parti"
        if not (build := wanted_build()):
            return
        folder = Path(self.root, "build", build)
        tool = Path(self.root, "tools", "compile_modules.py")
        options = ["--profile"] if build == "profiled" else []
        subprocess.run([sys.executable, tool, folder, *options], check=True)
        built = f"*{sysconfig.get_config_var('EXT_SUFFIX')}"
        for path in [*folder.glob(built), *folder.glob(f"parti*/**/{built}")]:
            build_data["force_include"][str(path)] = path.relative_to(folder).as_posix()
        build_data.update(pure_python=False, infer_tag=True)
