"""Rates, latencies and keys as `parti top` and the live page write them."""

from __future__ import annotations

from typing import Final

UNKNOWN: Final = "-"
KEY_CHARACTERS_MAX: Final = 80


def rate_text(per_s: float) -> str:
    """Small rates keep a decimal, so that one message in three seconds is not 0."""
    return f"{per_s:.1f}" if 0 < per_s < 9.95 else f"{per_s:,.0f}"


def latency_text(microseconds: int) -> str:
    """Two significant digits, which is all that is measured; 0 means that nothing was."""
    if not microseconds:
        return UNKNOWN
    ms = float(f"{microseconds / 1000:.2g}")
    return f"{ms:g} ms" if ms < 1000 else f"{ms / 1000:g} s"


def key_text(key: bytes) -> str:
    """One short line in which no character can steer a terminal or reverse the text."""
    text = key.decode(errors="backslashreplace")
    text = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)
    half = KEY_CHARACTERS_MAX // 2
    return text if len(text) <= KEY_CHARACTERS_MAX else f"{text[:half]}...{text[3 - half :]}"
