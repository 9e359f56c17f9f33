"""Ports for processes that must find their own again when they are started anew."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

HOST: Final = "127.0.0.1"
# Below the ports that the kernel gives to whoever dials, who would take those of a process that
# is down just now.
BASE_PORTS: Final = range(10_000, 30_000, 500)


@contextmanager
def claimed_base_port() -> Iterator[int]:
    """Where a block of ports begins; until it is given back no test beside this one has the same.

    Its last port, which no process uses, is listened on as a sign.
    """
    for base in random.sample(BASE_PORTS, len(BASE_PORTS)):
        with ExitStack() as stack:
            try:
                # The sign first: a look at a block of another test would take its port away.
                stack.enter_context(socket.create_server((HOST, base + BASE_PORTS.step - 1)))
                socket.create_server((HOST, base)).close()
            except OSError:
                continue
            yield base
        return
    raise OSError(f"no free ports in {BASE_PORTS}")
