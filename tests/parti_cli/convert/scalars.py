"""Plain YAML values, and how kubectl reads them. A test on Kubernetes checks this table."""

_TEXTS = ("12:30", "2024-01-01", "=", "12e4567", "1.2.3", "100m", "0x", "e3")
_BOOLEANS = {"y": True, "on": True, "No": False, "n": False}
_INTEGERS = {"0644": 420, "0o644": 420, "0x1F": 31, "1_000": 1000, "+7": 7, "0": 0}
_FRACTIONS = {"08": 8.0, "1e3": 1000.0, ".5": 0.5, "1.10": 1.1}
PLAIN_VALUES = {text: text for text in _TEXTS} | _BOOLEANS | _INTEGERS | _FRACTIONS
