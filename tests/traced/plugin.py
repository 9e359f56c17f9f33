"""The pytest plugin of a traced run. It refuses to run tests in a process without the tracer."""

import asyncio
import os
from typing import Final

import pytest

TRACER: Final = "PARTI_TRACER"
CHILD: Final = "child-of-a-test"  # the service of each process that a test starts


def is_active(tracer: str) -> bool:
    """Return whether the tracer has instrumented gRPC and asyncio in this process."""
    import grpc  # noqa: PLC0415 - the runner imports this module too

    if tracer == "ddtrace":
        wraps_tasks = getattr(asyncio, "_datadog_patch", False)
    else:
        wraps_tasks = hasattr(asyncio.create_task, "__wrapped__")
    return wraps_tasks and hasattr(grpc.insecure_channel, "__wrapped__")


def pytest_configure(config: pytest.Config) -> None:
    if not is_active(os.environ[TRACER]):
        raise pytest.UsageError(f"{os.environ[TRACER]} has not instrumented this process")
    # If a task is cancelled before its first step, a tracer's wrapper never awaits its coroutine.
    config.addinivalue_line("filterwarnings", "ignore:coroutine .* was never awaited")
    config.addinivalue_line("filterwarnings", "ignore::DeprecationWarning:(ddtrace|opentelemetry)")


def pytest_collection_finish() -> None:
    os.environ.update(OTEL_SERVICE_NAME=CHILD, DD_SERVICE=CHILD)
