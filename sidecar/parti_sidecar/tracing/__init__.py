"""Spans of sampled messages, and their way to a collector. Imported only when it is on."""
