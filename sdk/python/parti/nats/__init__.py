"""NATS: the sources `NatsStream` and `NatsSubjects`, `consume` for items, and `StaticReader`."""

from parti_common.extras import why_not_imported

try:
    from parti.nats._consume import consume
    from parti.nats._core import NatsSubjects
    from parti.nats._prepare import prepare, stream_config
    from parti.nats._static import StaticReader
    from parti.nats._stream import NatsStream
except ImportError as _error:
    raise ImportError(f"parti.nats {why_not_imported('nats', _error)}") from None

__all__ = ["NatsStream", "NatsSubjects", "StaticReader", "consume", "prepare", "stream_config"]
