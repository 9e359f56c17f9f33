"""Access to Kubernetes for `kubectl parti`."""
