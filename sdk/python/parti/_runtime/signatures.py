"""Reads the signatures of an application's functions on every supported Python."""

from __future__ import annotations

import inspect
import sys
from typing import Any

if sys.version_info >= (3, 14):
    import annotationlib


def signature(function: Any) -> inspect.Signature:
    """Return a function's signature, also if its annotations name types that are not imported.

    Since Python 3.14, `inspect.signature` evaluates them, and raises NameError by default.
    """
    if sys.version_info >= (3, 14):
        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    return inspect.signature(function)
