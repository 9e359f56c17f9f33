"""Redis Streams as a source: `Worker(handle, sources=[RedisStreams("orders", partitions=64)])`."""

from parti_common.extras import why_not_imported

try:
    from parti.redis._streams import RedisStreams
except ImportError as _error:
    raise ImportError(f"parti.redis {why_not_imported('redis', _error)}") from None

__all__ = ["RedisStreams"]
