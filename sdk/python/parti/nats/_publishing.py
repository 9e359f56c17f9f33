"""The checks of a message before it is published, which nats-py lacks."""

import re
from collections.abc import Mapping

from parti._arguments import header_texts
from parti.nats._dead_letters import HeaderLines
from parti.nats._subjects import is_token


def checked_headers(headers: Mapping[str, str] | None) -> dict[str, str] | None:
    """Return the headers as nats-py takes them. Raise ValueError if one would break its line."""
    texts = dict(header_texts(headers or {}))
    for name, value in texts.items():
        if re.search(r"[\s:]", name) or re.search(r"[\r\n]", value):
            raise ValueError(f"NATS cannot carry the header {name!r}: it has to be one line")
    return texts or None


def check_message(
    subject: str, payload: bytes, headers: dict[str, str] | HeaderLines | None, bytes_max: int
) -> None:
    """Raise for a wrong subject or size, at which the server would close the shared connection."""
    if not all(map(is_token, subject.split("."))):
        raise ValueError(f"cannot publish to {subject!r}: use no wildcards or empty tokens")
    if (size_bytes := len(payload) + _encoded_bytes(headers)) > bytes_max:
        raise ConnectionError(
            f"a record to {subject} has {size_bytes} bytes with its headers, but the server's "
            f"max_payload is {bytes_max}"
        )


def _encoded_bytes(headers: dict[str, str] | HeaderLines | None) -> int:
    """Return the size of the header block that nats-py sends."""
    if headers is None:
        return 0
    lines = (
        f"{name.strip()}: {text.strip()}\r\n" for name, text in headers.items() if name.strip()
    )
    return len("".join(("NATS/1.0\r\n", *lines, "\r\n")).encode())
