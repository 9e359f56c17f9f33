"""Makes the allocator reuse the memory of large messages."""

from functools import cache

_REUSED_BLOCK_BYTES = 8 << 20


@cache
def reuse_large_blocks() -> None:
    """Allocate and free one large block, without touching its pages.

    Once glibc has freed such a block, it keeps up to twice as much free memory for reuse. Otherwise
    it returns the copies of each large message to the kernel, and faults them in again.
    """
    bytes(_REUSED_BLOCK_BYTES)
