"""Reserve ports for processes that must keep them across restarts."""

import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

HOST: Final = "127.0.0.1"
# Below the kernel's ephemeral range, so that no outgoing connection takes the port of a process
# that is down.
BASE_PORTS: Final = range(10_000, 30_000, 500)


@contextmanager
def claimed_base_port() -> Iterator[int]:
    """Reserve a block of ports against concurrent tests, and yield its first port.

    The reservation is a listener on the block's last port, which no process uses.
    """
    for base in random.sample(BASE_PORTS, len(BASE_PORTS)):
        with ExitStack() as stack:
            try:
                # Reserve first: probing the base port of another test's block could steal it.
                stack.enter_context(socket.create_server((HOST, base + BASE_PORTS.step - 1)))
                socket.create_server((HOST, base)).close()
            except OSError:
                continue
            yield base
        return
    raise OSError(f"no free ports in {BASE_PORTS}")
