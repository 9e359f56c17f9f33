"""Imports gRPC without its fork hooks under gevent, unless the user has set gRPC's variable.

gevent starts programs with fork instead of vfork, and the hooks can abort the child before it
executes its program. gRPC reads the variable once, at its import or its first use, so this must be
the SDK's first import. The variable is removed again, so that other programs do not inherit it.
"""

import importlib
import os
from typing import Final

from parti._runtime.threads import gevent_is_active

_FORK_SUPPORT: Final = "GRPC_ENABLE_FORK_SUPPORT"

if gevent_is_active() and _FORK_SUPPORT not in os.environ:
    os.environ[_FORK_SUPPORT] = "0"
    try:
        # From grpcio 1.86 on, the import is not enough. This use leaves no thread behind.
        importlib.import_module("grpc").insecure_server_credentials()
    finally:
        del os.environ[_FORK_SUPPORT]
