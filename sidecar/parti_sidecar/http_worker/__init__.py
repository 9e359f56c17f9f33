"""The bridge that makes an HTTP server the worker of this sidecar, at `worker_url`."""
