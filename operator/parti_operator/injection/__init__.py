"""The optional admission webhook that injects a sender sidecar into annotated pods."""
