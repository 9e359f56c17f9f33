"""Create and export spans for sampled messages. Imported only when tracing is enabled."""
