"""The detail that a sidecar puts into the status of a gRPC call which failed: read here, once."""

from __future__ import annotations

from typing import Any, Final

from google.rpc import status_pb2

from parti_proto import errors_pb2

DETAILS_KEY: Final = "grpc-status-details-bin"


def error_detail(trailing_metadata: Any) -> errors_pb2.ErrorDetail | None:
    """Give parti's own detail; None for a status that somebody else made, gRPC itself for one."""
    for key, value in trailing_metadata or ():
        if key == DETAILS_KEY:
            detail = errors_pb2.ErrorDetail()
            for packed in status_pb2.Status.FromString(value).details:
                if packed.Unpack(detail):
                    return detail
    return None


def exact_reason(detail: errors_pb2.ErrorDetail) -> int:
    """Give the newer reason if this program knows it, else the older one that stands for it."""
    newer = detail.newer_reason
    return newer if newer and newer in errors_pb2.Reason.values() else detail.reason


def executed_of(detail: errors_pb2.ErrorDetail) -> int:
    """Give whether it ran. NO is also the default of a missing detail, which has no reason."""
    if detail.reason == errors_pb2.REASON_OK and detail.executed == errors_pb2.EXECUTED_NO:
        return errors_pb2.EXECUTED_UNKNOWN
    return detail.executed


def reason_name(detail: errors_pb2.ErrorDetail) -> str:
    """Name the reason; a newer sidecar may give one that this program does not know."""
    reason = exact_reason(detail)
    if reason in errors_pb2.Reason.values():
        return errors_pb2.Reason.Name(reason).removeprefix("REASON_")
    return f"reason {reason}"
