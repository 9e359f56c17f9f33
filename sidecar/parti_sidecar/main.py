"""`parti-sidecar`: settings, logs, disk, then the process until it is asked to leave.

What goes wrong is one line on standard error and an exit code:

- 0: ended as asked (also a drain that ran out of time), or was removed from the cluster
- 1: failed; the log has the reason and its traceback
- 2: cannot start like this: settings, an occupied address, a data directory that another process
  uses, that belongs to another cluster or that cannot be used; a cluster to join that refuses
- 3: the stored state is damaged; the directory must be emptied and the member rejoin as a new one
- 4: ended to begin again as the only voter of its cluster (ForceNewQuorum): start it again
- 128 + N: left at once on a second signal N

Asserts guard the guarantees, so Python's optimised mode is refused.
"""

from __future__ import annotations

import logging
import os
import signal
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from parti_common.extras import why_not_imported
from parti_common.logs import event, set_up_logs
from parti_common.net.grpc_environment import grpc_environment
from parti_common.version import VERSION
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.sources import ConfigError, dump_config, load_config, parse_arguments
from parti_sidecar.process.log_output import log_output
from parti_sidecar.process.prerequisites import unmet_prerequisite
from parti_sidecar.storage.base import CorruptState, Storage, StorageError, StoredState

if TYPE_CHECKING:
    from parti_sidecar.process.supervisor import Supervisor
    from parti_sidecar.tls.reloading import Tls

CLOSE_S = 1.0
EXIT_FAILED = 1
EXIT_CANNOT_START = 2
EXIT_DAMAGED = 3
EXIT_NEW_QUORUM = 4
_ADDRESS_SETTINGS = (
    "app_address",
    "peer_address",
    "peer_stream_address",
    "admin_address",
    "http_address",
    "app_socket",
)

_log = logging.getLogger(__name__)


def main() -> None:
    """The console script."""
    try:
        code = start(sys.argv[1:], os.environ)
    except KeyboardInterrupt:  # before the event loop took over the signals
        code = 128 + signal.SIGINT
    sys.exit(code)


def start(argv: Sequence[str], environ: Mapping[str, str]) -> int:
    """Run the sidecar with these arguments and variables; gives the exit code."""
    if not __debug__:
        return _complain(
            ["Python's -O removes the checks that the guarantees rest on; run without"]
        )
    try:
        arguments = parse_arguments(argv, VERSION)
        doubts: list[str] = []
        config = load_config(arguments, environ, doubts)
    except ConfigError as error:
        return _complain(error.problems)
    if arguments.print_config:
        sys.stdout.write(dump_config(config))
        return 0
    problem = unmet_prerequisite()
    if problem:
        return _complain([problem])
    set_up_logs(
        config.log_format, config.log_level, context={"member": config.name}, handler=log_output()
    )
    for doubt in doubts:
        event(
            _log, "goes on as before with an unclear setting", level=logging.WARNING, reason=doubt
        )
    try:
        return _run_on_disk(config, arguments.force_new_quorum)
    except ImportError as error:
        return _complain([why_not_imported("sidecar", error)])


def _run_on_disk(config: SidecarConfig, force_new_quorum: str) -> int:
    # Imported when the settings are known to be good: help and complaints come at once.
    from parti_sidecar.process.open_data_dir import open_storage  # noqa: PLC0415
    from parti_sidecar.process.volume import fit_to_volume  # noqa: PLC0415

    for name, value in grpc_environment().items():
        os.environ.setdefault(name, value)
    from parti_common.net.credentials import CredentialsError  # noqa: PLC0415
    from parti_sidecar.tls.reloading import Tls  # noqa: PLC0415

    try:
        tls = Tls(Path(config.tls_dir)) if config.tls_dir else None
    except CredentialsError as error:
        return _complain([f"tls_dir: {error}"])
    try:
        storage, stored = open_storage(config, force_new_quorum)
    except CorruptState as error:
        return _complain([str(error)], EXIT_DAMAGED)
    except StorageError as error:
        return _complain([str(error)])
    try:
        return _run_process(fit_to_volume(config), storage, stored, tls)
    finally:
        # A disk that hangs would hold this thread, too, where nobody hears signals any more.
        closing = threading.Thread(target=_close, args=(storage,), daemon=True)
        closing.start()
        closing.join(CLOSE_S)


def _close(storage: Storage) -> None:
    with suppress(StorageError):  # closed already, or it failed and was told
        storage.close()


def _run_process(
    config: SidecarConfig, storage: Storage, stored: StoredState, tls: Tls | None
) -> int:
    from parti_common.net.grpc_transport import BindError  # noqa: PLC0415
    from parti_shard.errors import ClusterTooNewError  # noqa: PLC0415
    from parti_sidecar.driver.driver import Driver  # noqa: PLC0415
    from parti_sidecar.http_api.server import HttpBindError  # noqa: PLC0415
    from parti_sidecar.membership.forced_quorum import NewQuorumOrderedError  # noqa: PLC0415
    from parti_sidecar.membership.join import CannotJoinError  # noqa: PLC0415
    from parti_sidecar.membership.removal import RemovedError  # noqa: PLC0415
    from parti_sidecar.metrics.meters import Meters  # noqa: PLC0415
    from parti_sidecar.process.lifecycle import live  # noqa: PLC0415
    from parti_sidecar.process.sidecar import Sidecar  # noqa: PLC0415 - see _run_on_disk
    from parti_sidecar.process.supervisor import run  # noqa: PLC0415

    def make(supervisor: Supervisor) -> Sidecar:
        meters = Meters()
        driver = Driver(config, storage, stored, supervisor, meters, tls)
        return Sidecar(config, driver, meters, supervisor, tls)

    try:
        run(live(config, make))
    except (BindError, HttpBindError) as error:
        return _complain([f"{_setting_of(config, error.address)}{error}"])
    except CorruptState as error:
        return _complain([str(error)], EXIT_DAMAGED)
    except RemovedError as error:
        storage.close()
        return _end_removed(config, str(error))
    except ClusterTooNewError as error:
        return _complain([str(error)])
    except ImportError as error:  # of a feature that is loaded only when it is on
        return _complain([why_not_imported("sidecar", error)])
    except NewQuorumOrderedError as error:
        return _complain([str(error)], EXIT_NEW_QUORUM)
    except Exception as error:  # noqa: BLE001 - the end of the process, whatever it is
        if isinstance(error.__cause__, CannotJoinError):
            return _complain([f"join: {error.__cause__}"])
        event(_log, "process failed", level=logging.ERROR, error=error)
        return _complain([f"{type(error).__name__}: {error}"], EXIT_FAILED)
    return 0


def _end_removed(config: SidecarConfig, reason: str) -> int:
    from parti_sidecar.process.open_data_dir import note_removal  # noqa: PLC0415

    try:
        note_removal(config)
    except StorageError as unwritten:  # the next start is told of the removal again
        return _complain([reason, str(unwritten)], EXIT_FAILED)
    return _complain([reason], 0)


def _setting_of(config: SidecarConfig, address: str) -> str:
    names = [name for name in _ADDRESS_SETTINGS if getattr(config, name) == address]
    return f"{names[0]}: " if names else ""


def _complain(problems: Sequence[str], code: int = EXIT_CANNOT_START) -> int:
    for problem in problems:
        sys.stderr.write(f"parti-sidecar: {' '.join(problem.split())}\n")
    return code


if __name__ == "__main__":
    main()
