"""The operator process: configuration, lifecycle and health probes."""
