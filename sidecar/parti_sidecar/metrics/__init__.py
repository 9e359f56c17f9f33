"""The sidecar's counters and their export to Prometheus."""
