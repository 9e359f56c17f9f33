"""An entity's tasks end and are logged as without a tracer, wherever that is installed."""

import json
import os
import subprocess
import sys
from dataclasses import replace

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.support import tracers
from tests.support.loopback import reran_with_only_loopback
from tests.support.mock_collector import running_mock_collector

pytestmark = [pytest.mark.external, pytest.mark.slow]

LIBRARY = "async def keep(end):\n    await end.wait()\n    raise ValueError\n"


def outcomes(launcher, name, environment):
    command = [*launcher, sys.executable, "-m", "tests.traced.entity_tasks", name]
    return json.loads(subprocess.check_output(command, env=environment, timeout=100))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", ["opentelemetry", "ddtrace"])
def test_tasks_behave_as_without_the_tracer(request, tmp_path, name):
    if reran_with_only_loopback(request, name):
        return
    (libraries := tmp_path / "site-packages").mkdir()
    (libraries / "pool.py").write_text(LIBRARY)
    plain = import_path_environment()
    plain["PYTHONPATH"] += f"{os.pathsep}{libraries}"
    expected = outcomes([], "none", plain)
    assert expected["create_task own move"] == ["CancelledError"]
    assert expected["create_task library move"] == ["ValueError"]
    assert expected["create_task shared move"] == ["ValueError"]
    assert "the task own of Starter" in expected["create_task own fail"][1]
    with running_mock_collector() as collector:
        outside = getattr(tracers, name)(collector.url)
        (packages := tmp_path / "dist-packages").symlink_to(outside.packages)
        injected, installed = (
            outcomes(tracer.launcher, name, tracer.environment(plain))
            for tracer in (outside, replace(outside, packages=packages))
        )
        assert "start" in {span.name for span in collector.spans}
    assert injected == expected
    assert installed == expected
