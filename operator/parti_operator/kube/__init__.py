"""Access to the Kubernetes API: client, credentials, watches, cache and leader election."""
