"""Import gRPC with its C core's logging turned off, because the CLI reports failures itself.

Since 1.86 the core reads the variable when the first channel is created. `putenv` keeps it out of
`os.environ`, from which the user's programs get their environment.
"""

from __future__ import annotations

import os

if "GRPC_VERBOSITY" not in os.environ:
    os.putenv("GRPC_VERBOSITY", "NONE")
import grpc

__all__ = ["grpc"]
