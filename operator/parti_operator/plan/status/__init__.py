"""The status, conditions and Events that a plan reports."""
