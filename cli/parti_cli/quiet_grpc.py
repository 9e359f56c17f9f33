"""Import gRPC with its C core's logging turned off, because the CLI reports failures itself.

Since 1.86 the core reads the variable when the first channel is created. `putenv` keeps it out of
`os.environ`, from which the user's programs get their environment. gRPC also gets the system's
resolver, so that a name means the same member as it does to the sidecars.
"""

import os

if "GRPC_VERBOSITY" not in os.environ:
    os.putenv("GRPC_VERBOSITY", "NONE")
if "GRPC_DNS_RESOLVER" not in os.environ:
    os.putenv("GRPC_DNS_RESOLVER", "native")
import grpc

__all__ = ["grpc"]
