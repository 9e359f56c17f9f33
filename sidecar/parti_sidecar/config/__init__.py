"""The sidecar's settings: their definitions, value types, sources and validation rules."""
