"""A Kafka topic as a source: `Worker(handle, sources=[KafkaTopic("orders")])`."""

from parti_common.extras import why_not_imported

try:
    from parti.kafka._topic import KafkaTopic
except ImportError as _error:
    raise ImportError(f"parti.kafka {why_not_imported('kafka', _error)}") from None

__all__ = ["KafkaTopic"]
