"""The connection to the sidecar: calls, streams and reconnection."""
