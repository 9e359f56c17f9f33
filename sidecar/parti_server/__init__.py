"""What the sidecar and the entity host share as server processes: HTTP, URLs and open files."""
