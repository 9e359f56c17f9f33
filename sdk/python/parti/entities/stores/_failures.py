"""Describes the failure of a database call."""


def failure_text(error: BaseException) -> str:
    """Return an error's type and message. The timeouts of asyncio and asyncpg have no message."""
    text = str(error) or ("no reply in time" if isinstance(error, TimeoutError) else "")
    return f"{type(error).__name__}: {text}".removesuffix(": ")
