"""The rules that all callers of entities share: the Python SDK, the HTTP call route and the CLI."""
