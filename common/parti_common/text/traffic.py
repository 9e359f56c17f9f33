"""Format rates, latencies and keys for `parti top` and the live page."""

from typing import Final

from parti_common.text.escapes import visible

UNKNOWN: Final = "-"
KEY_CHARACTERS_MAX: Final = 80


def rate_text(per_s: float | None) -> str:
    """Format a rate per second. Rates below 10 keep one decimal, so that 0.3 is not shown as 0."""
    if per_s is None:
        return UNKNOWN
    return f"{per_s:.1f}" if 0 < per_s < 9.95 else f"{per_s:,.0f}"


def latency_text(microseconds: int) -> str:
    """Format a latency with two significant digits; 0 (not measured) becomes a dash."""
    if not microseconds:
        return UNKNOWN
    ms = float(f"{microseconds / 1000:.2g}")
    return f"{ms:g} ms" if ms < 1000 else f"{ms / 1000:g} s"


def key_text(key: bytes) -> str:
    """Format a key as one short line, escaping control characters and other unprintable ones."""
    text = visible(key)
    half = KEY_CHARACTERS_MAX // 2
    return text if len(text) <= KEY_CHARACTERS_MAX else f"{text[:half]}...{text[3 - half :]}"
