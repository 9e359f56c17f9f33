"""The sidecar process: drivers, storage, transport and APIs around the pure state machines."""
