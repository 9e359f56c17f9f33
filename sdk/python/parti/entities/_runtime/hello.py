"""Keep a worker's description of its kinds within the first frame that every sidecar accepts."""

from typing import Final

from parti.entities._model.values.codec import warn_once
from parti_proto import app_pb2

HELLO_BYTES_MAX: Final = 3_840  # sidecars accept 4 KiB, including the enclosing messages


def fit_hello(hello: app_pb2.Hello) -> None:
    """Remove the versions, and then shared methods, until the hello fits.

    Both are optional.
    """
    if hello.ByteSize() > HELLO_BYTES_MAX:
        hello.ClearField("entity_versions")
        warn_once(
            f"the names of this worker's kinds and shared methods exceed {HELLO_BYTES_MAX} bytes. "
            "The operator treats each release as one that raises a version, and some shared "
            "methods may wait behind a backlog of turns"
        )
    while hello.shared_methods and hello.ByteSize() > HELLO_BYTES_MAX:
        hello.shared_methods.pop()
