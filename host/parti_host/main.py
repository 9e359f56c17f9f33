"""The `parti-host` command: read the settings, serve the probes, and run the host until SIGTERM."""

import argparse
import gc
import logging
import os
import sys

from parti.entities._hosting import (
    PartiError,
    entity_limits,
    on_stop_signals,
    resolve_address,
    run_with_best_loop,
)
from parti_common.extras import why_not_imported
from parti_common.garbage import collect_regularly
from parti_common.logs import LogLevel, set_up_logs
from parti_common.version import VERSION
from parti_host.settings import SETTINGS, read_settings

EXIT_FAILED = 1
EXIT_CANNOT_START = 2

_HELP = """\
Runs entities whose code is an HTTP server in any language, beside a sidecar.

environment:
  PARTI_ADDRESS                 the sidecar [127.0.0.1:5100]
""" + "".join(f"  {row.env_name:30}{row.help}\n" for row in SETTINGS)


def main() -> None:
    """Run the command and exit with its code."""
    parser = argparse.ArgumentParser(
        "parti-host", description=_HELP, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--version", action="version", version=f"parti-host {VERSION}")
    parser.parse_args()
    gc.set_threshold(entity_limits.YOUNG_OBJECTS)  # as `EntityWorker.run_forever` does
    sys.exit(run_with_best_loop(_run()))


async def _run() -> int:
    try:
        # Imported here, so that a missing extra is reported without a traceback.
        from parti.entities._hosting import EncodingError, RenamedError  # noqa: PLC0415
        from parti_host.code import without_traceback  # noqa: PLC0415
        from parti_host.host import Host  # noqa: PLC0415
        from parti_host.pages import routes  # noqa: PLC0415
        from parti_server.http.server import HttpBindError, HttpServer  # noqa: PLC0415
        from parti_server.open_files import raise_limit  # noqa: PLC0415
    except ImportError as error:
        return _report(why_not_imported("sidecar", error), EXIT_CANNOT_START)
    server = HttpServer()
    try:
        settings, address = read_settings(os.environ), resolve_address(None)
        host = Host(
            settings.app_url,
            grace_s=settings.app_grace_ms / 1000,
            secret=settings.secret,
            address=address,
            store=settings.open_store(),
            **settings.options,
        )
        server.add_routes(routes(host))
        await server.start(settings.http_address)
    except (ValueError, HttpBindError) as error:
        return _report(error, EXIT_CANNOT_START)
    set_up_logs(settings.log_format, LogLevel.INFO, context={})
    logging.getLogger().handlers[0].addFilter(without_traceback)
    raise_limit()  # an application without batches needs a connection for each running turn
    collect_regularly()
    on_stop_signals(host.stop)
    try:
        await host.run()
    except (PartiError, EncodingError, RenamedError) as error:
        return _report(error, EXIT_FAILED)
    finally:
        await server.stop()
    return 0


def _report(problem: object, code: int) -> int:
    sys.stderr.write(f"parti-host: {problem}\n")
    return code


if __name__ == "__main__":
    main()
