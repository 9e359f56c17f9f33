"""The `parti-operator` entry point: load the settings, set up logs, connect and run.

A failure prints one line on standard error. The exit codes are:

- 0: shut down on request
- 1: failed or lost the Lease; the log has the reason
- 2: cannot start: invalid settings, no access to Kubernetes, or an address in use

Assertions enforce safety invariants, so the operator refuses to run under `python -O`.
"""

import asyncio
import logging
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from parti_common.extras import why_not_imported
from parti_common.logs import event, set_up_logs
from parti_common.net.grpc_environment import grpc_environment
from parti_operator.process.config import ConfigError, OperatorConfig, load_config
from parti_operator.reconcile.failpoints import VARIABLE, FailpointError, Failpoints

EXIT_FAILED = 1
EXIT_CANNOT_START = 2

_log = logging.getLogger(__name__)


def main() -> None:
    """Run the operator with the process's arguments and environment, then exit."""
    sys.exit(start(sys.argv[1:], os.environ))


def start(argv: Sequence[str], environ: Mapping[str, str]) -> int:
    """Run the operator with these arguments and variables, and return the exit code."""
    if not __debug__:
        return _fail("Python's -O removes assertions that the operator needs; run without -O")
    try:
        config = load_config(argv, environ)
        failpoints = Failpoints(environ.get(VARIABLE, ""))
    except (ConfigError, FailpointError) as error:
        return _fail(str(error))
    set_up_logs(config.log_format, config.log_level, context={"pod": config.pod_name})
    logging.captureWarnings(capture=True)  # a bundle of CAs can cause some; they must be JSON too
    logging.getLogger("kopf").setLevel(logging.WARNING)
    # kopf logs an error for every retried request of every watch; `resync` logs an outage once.
    logging.getLogger("kopf._cogs.clients").setLevel(logging.CRITICAL)
    for name, value in grpc_environment().items():
        os.environ.setdefault(name, value)
    _ensure_home()
    try:
        return asyncio.run(_run(config, failpoints, environ))
    except ImportError as error:
        return _fail(why_not_imported("operator", error))


def _ensure_home() -> None:
    """Set HOME if the user has none, because the Kubernetes library needs it at import."""
    try:
        Path.home()
    except RuntimeError:
        os.environ["HOME"] = "/"  # container runtimes use the same default


async def _run(config: OperatorConfig, failpoints: Failpoints, environ: Mapping[str, str]) -> int:
    # These imports are slow, so they come after `--help` and the validation of the settings.
    from parti_operator.admin_client import GrpcSidecars  # noqa: PLC0415
    from parti_operator.kube.client import connect  # noqa: PLC0415
    from parti_operator.kube.credentials import KubeConfigError  # noqa: PLC0415
    from parti_operator.kube.decoding import FRAMES  # noqa: PLC0415
    from parti_operator.metrics import Metrics  # noqa: PLC0415
    from parti_operator.pki.identities import Identities  # noqa: PLC0415
    from parti_operator.plan import plan, refuse  # noqa: PLC0415
    from parti_operator.process.lifecycle import AddressTakenError, Dependencies, Operator  # noqa: PLC0415

    sys.setrecursionlimit(max(FRAMES, sys.getrecursionlimit()))
    metrics = Metrics()
    try:
        kube = await connect(metrics.count_request, environ)
    except KubeConfigError as error:
        return _fail(str(error))
    identities = Identities()
    sidecars = GrpcSidecars(
        lambda method, status: metrics.sidecar_calls_failed.labels(method, status).inc(),
        identities.of,
    )
    dependencies = Dependencies(
        kube, sidecars, metrics, failpoints, plan, refuse, identities, kube.slow_writes
    )
    try:
        await Operator(config, dependencies).run()
    except AddressTakenError as error:
        return _fail(str(error))
    except Exception as error:  # noqa: BLE001  # report any failure before exiting
        reason = _innermost(error)
        event(_log, "operator failed", level=logging.ERROR, error=reason)
        return _fail(f"{type(reason).__name__}: {reason}", EXIT_FAILED)
    finally:
        await kube.close()
    return 0


def _innermost(error: BaseException) -> BaseException:
    """Return the first leaf of nested exception groups."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _fail(problem: str, code: int = EXIT_CANNOT_START) -> int:
    sys.stderr.write(f"parti-operator: {' '.join(problem.split())}\n")
    return code


if __name__ == "__main__":
    main()
