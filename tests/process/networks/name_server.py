"""A DNS server that answers, stays silent, is slow or refuses, for a namespace of a test."""

import os
import socket
import struct
import threading
from pathlib import Path

from tests.process.networks.namespaces import run

ANSWERS = "answers"
FAULTS = ("silent", "slow", "refusing")
SLOW_S = 1.0  # within the time that parti gives a lookup

_FOUND, _REFUSED, _UNKNOWN = 0x8580, 0x8185, 0x8583  # the flags of a response
_HEADER_BYTES = 12
_A = b"\0\1"


class NameServer:
    """Becomes the only name server of this namespace. `ipv4_of` returns a name's address, or ""."""

    def __init__(self, folder: Path, ip, ipv4_of):
        assert os.getpid() == 1, "this changes /etc/resolv.conf, so it needs namespaces of its own"
        self.mode = ANSWERS
        self.hindered = 0  # the queries that have met a fault
        self.to_lose = 0  # so many of the next queries get no response
        self._ipv4_of = ipv4_of
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((ip, 53))
        # A lookup hangs for 25 s, so that no test passes by waiting for it.
        (folder / "resolver").write_text(f"nameserver {ip}\noptions timeout:5 attempts:5\n")
        run("mount", "--bind", folder / "resolver", "/etc/resolv.conf")
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            query, asker = self._socket.recvfrom(512)
            mode = "silent" if self.to_lose else self.mode
            self.to_lose = max(self.to_lose - 1, 0)
            self.hindered += mode != ANSWERS
            reply = self._response(query, refuses=mode == "refusing"), asker
            if mode == "slow":
                threading.Timer(SLOW_S, self._socket.sendto, reply).start()
            elif mode != "silent":
                self._socket.sendto(*reply)

    def _response(self, query, *, refuses):
        labels, at = [], _HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        ip = "" if refuses else self._ipv4_of(".".join(labels).lower())
        record = b""
        if ip and query[at + 1 : at + 3] == _A:  # it points to the question's name, and has no TTL
            record = struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(ip)
        flags = _REFUSED if refuses else _FOUND if ip else _UNKNOWN
        counts = struct.pack("!5H", flags, 1, bool(record), 0, 0)
        return query[:2] + counts + query[_HEADER_BYTES : at + 5] + record
