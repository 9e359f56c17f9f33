"""The plugin for running tests on compiled modules: `make test-compiled`.

Compiled code binds its own functions, methods and `Final` values when it is built. A test that
replaces one of them would prove nothing, so it is skipped here. The ids of such tests are appended
to the file that `PARTI_SKIPPED_FILE` names, from which `.ci/run` runs them on the plain source.
"""

import importlib
import inspect
import os
import pkgutil
import re
import sys
import tomllib
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Any

import pytest

_PROJECT = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())
MODULES = [name for names in _PROJECT["tool"]["parti"]["compiled"].values() for name in names]

# Tests that inspect compiled code by other means, or cannot be skipped once started.
PLAIN_ONLY = (
    "tests/parti/test_worker_life.py::test_revoke_while_assigning_never_starts",
    "tests/parti/entities/receipts/test_histories.py::test_a_generated_history",  # replaces `hash`
    "tests/parti_raft/test_exhaustive.py",  # pickles members
    *(  # these subclass the classes of leases
        "tests/parti_shard/leader/test_coordinator_simulation.py"
        f"::test_without_a_guard_two_members_admit[{case}]"
        for case in ("new-leader-does-not-wait", "applied-index-ignored")
    ),
    *(  # these pass mocks as compiled classes
        f"tests/parti_sidecar/app_api/test_pauses.py::test_{name}"
        for name in (
            "partitions_wait_for_the_lease_unless_the_worker_has_exited",
            "the_lease_of_a_silent_worker_ends_just_before_it_is_dropped[silent_call]",
        )
    ),
    (
        "tests/parti_sidecar/rpc/test_http2_conformance.py"  # subclasses `Call`
        "::test_an_interoperability_case_of_grpc_go_passes[custom_metadata]"
    ),
    "tests/sim/test_sim.py::test_the_simulator_detects_a_removed_guard",
)
# A run fails if it skips more, so that compiled code cannot lose its tests unnoticed.
SKIPPED_MAX = 64


def is_compiled(module: str) -> bool:
    return str(importlib.import_module(module).__file__).endswith(tuple(EXTENSION_SUFFIXES))


def pytest_sessionstart() -> None:
    if plain := [module for module in MODULES if not is_compiled(module)]:
        raise pytest.UsageError(f"{plain[0]} is not compiled: {sys.modules[plain[0]].__file__}")


def pytest_sessionfinish(session: pytest.Session) -> None:
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    skipped = reporter.stats.get("skipped", ()) if reporter else ()
    tests = [report.nodeid for report in skipped if "compiled" in str(report.longrepr[2])]
    is_worker = hasattr(session.config, "workerinput")  # its controller has the same reports
    if (path := os.environ.get("PARTI_SKIPPED_FILE")) and not is_worker:
        with Path(path).open("a") as file:
            file.writelines(f"{test}\n" for test in tests)
    if (count := len(tests)) > SKIPPED_MAX:
        reporter.write_line(f"{count} tests are skipped on compiled modules; {SKIPPED_MAX} may be")
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.nodeid.startswith(PLAIN_ONLY):
        pytest.skip("it takes compiled code apart")


def _source(module: str) -> str:
    path = Path(str(sys.modules[module].__file__))
    return path.with_name(f"{path.name.partition('.')[0]}.py").read_text()


def _may_use(module: str, other: str) -> bool:
    """Return whether a module belongs to the package of another one, or names that package."""
    package = other.partition(".")[0]
    return module.partition(".")[0] == package or package in _source(module)


def _is_bound_early(target: object, name: str) -> bool:
    value = getattr(target, name, None)
    if inspect.ismodule(target) and target.__name__.startswith("parti"):
        if f"\n{name}: Final" in _source(target.__name__):
            users = (module for module in MODULES if _may_use(module, target.__name__))
            return any(re.search(rf"\b{name}\b", _source(module)) for module in users)
        return target.__name__ in MODULES and inspect.isbuiltin(value)
    kind = target if isinstance(target, type) else type(target)
    return kind.__module__ in MODULES and callable(value)


@pytest.fixture(autouse=True)
def _skip_what_cannot_be_patched(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)  # some tests run a pytest of their own
    patch = pytest.MonkeyPatch.setattr

    def checked(self: pytest.MonkeyPatch, *given: Any, **more: Any) -> None:
        target, name = given[:2]
        if isinstance(target, str):
            path, _, name = target.rpartition(".")
            target = pkgutil.resolve_name(path)
        if _is_bound_early(target, name):
            pytest.skip(f"it replaces {name}, which is compiled")
        patch(self, *given, **more)

    monkeypatch.setattr(pytest.MonkeyPatch, "setattr", checked)
