"""What the sidecar and the entity host share as server processes: HTTP, settings and open files."""
