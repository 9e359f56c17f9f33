"""The HTTP server at `http_address`: probes, metrics, pages, messages and the key-value store."""
