"""Reading of the ErrorDetail that a sidecar attaches to the status of a failed gRPC call."""

from typing import Any, Final

from google.rpc import status_pb2

from parti_proto import errors_pb2

DETAILS_KEY: Final = "grpc-status-details-bin"


def error_detail(trailing_metadata: Any) -> errors_pb2.ErrorDetail | None:
    """Return parti's ErrorDetail, or None if the status came from elsewhere, such as gRPC
    itself.
    """
    for key, value in trailing_metadata or ():
        if key == DETAILS_KEY:
            detail = errors_pb2.ErrorDetail()
            for packed in status_pb2.Status.FromString(value).details:
                if packed.Unpack(detail):
                    return detail
    return None


def exact_reason(detail: errors_pb2.ErrorDetail) -> int:
    """Return `newer_reason` if this version knows it, else the backward-compatible `reason`."""
    newer = detail.newer_reason
    return newer if newer and newer in errors_pb2.Reason.values() else detail.reason


def executed_of(detail: errors_pb2.ErrorDetail) -> int:
    """Return whether the request was executed; an empty detail means UNKNOWN, not the default
    NO.
    """
    if detail.reason == errors_pb2.REASON_OK and detail.executed == errors_pb2.EXECUTED_NO:
        return errors_pb2.EXECUTED_UNKNOWN
    return detail.executed


def reason_name(detail: errors_pb2.ErrorDetail) -> str:
    """Return the reason's name, or its number if it comes from a newer version."""
    reason = exact_reason(detail)
    if reason in errors_pb2.Reason.values():
        return errors_pb2.Reason.Name(reason).removeprefix("REASON_")
    return f"reason {reason}"
