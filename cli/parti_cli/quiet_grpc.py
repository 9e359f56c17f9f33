"""Loads gRPC without the lines that its core writes to standard error: we say it in words.

From 1.86 on the core reads the variable at the first channel. It stays out of `os.environ`, where
the programs that people start through us get their variables.
"""

from __future__ import annotations

import os

if "GRPC_VERBOSITY" not in os.environ:
    os.putenv("GRPC_VERBOSITY", "NONE")
import grpc

__all__ = ["grpc"]
