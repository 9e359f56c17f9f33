"""Hosts in network namespaces, with a router between them that nftables controls.

The process that calls `Network.build` becomes the router, so it must have a network and a mount
namespace of its own. It reaches every host whatever the rules say, since they apply only to packets
that pass through it.
"""

import socket
import subprocess
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
HOSTS = ("m1", "m2", "m3")
ALL_HOSTS = "all.test"  # an alias on every host's line in /etc/hosts, as administrators write it


def run(*command, given=None):
    return subprocess.run(
        command, input=given, check=True, text=True, stdout=subprocess.PIPE
    ).stdout


def require_only_loopback(system: str) -> None:
    """Raise PermissionError if this process has any network interface besides loopback."""
    if others := [name for _, name in socket.if_nameindex() if name != "lo"]:
        raise PermissionError(f"{system} is not started, since it could dial out through {others}")


def ipv4(host, last=2):
    return f"10.0.{host[1:]}.{last}"


def ipv6(host, last=2):
    return f"fd00:{host[1:]}::{last}"


@dataclass(frozen=True)
class Network:
    """`ip` and `nft` are the paths of these programs."""

    ip: str
    nft: str
    has_ipv4: bool = True
    hosts: tuple[str, ...] = HOSTS
    last: dict[str, int] = field(default_factory=lambda: defaultdict(lambda: 2))  # of addresses

    def build(self, folder: Path, *, has_names=True):
        """Create the hosts, each with the name HOST.test. Without names, `ALL_HOSTS` remains."""
        run("mount", "-t", "tmpfs", "none", "/run")  # for the names of the namespaces
        run(self.ip, "link", "set", "lo", "up")
        for switch in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
            Path("/proc/sys/net", switch).write_text("1")
        Path("/proc/sys/net/ipv6/conf/default/accept_dad").write_text("0")
        lines = ["127.0.0.1 localhost"]
        for host in self.hosts:
            self._add(host)
            names = f"{host}.test {ALL_HOSTS}" if has_names else ALL_HOSTS
            lines += [f"{of(host)} {names}" for of, _ in self._families()]
        (folder / "hosts").write_text("\n".join(lines) + "\n")
        run("mount", "--bind", folder / "hosts", "/etc/hosts")
        if not has_names:  # nothing listens there, so a lookup fails at once
            (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
            run("mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf")

    def _families(self):
        return [(ipv6, "64 nodad"), *[(ipv4, "24")] * self.has_ipv4]

    def _add(self, host):
        here = [f"netns add {host}", f"link add {host} type veth peer name eth0 netns {host}"]
        here.append(f"link set {host} up")
        there = ["link set lo up", "link set eth0 up"]
        there.append(
            "link set eth0 gso_max_segs 1"
        )  # so that the rules see the packets' real sizes
        for of, suffix in self._families():
            here.append(f"address add {of(host, 1)}/{suffix} dev {host}")
            there.append(f"address add {of(host)}/{suffix} dev eth0")
            there.append(f"route add default via {of(host, 1)}")
        run(self.ip, "-batch", "-", given="\n".join(here))
        run(self.ip, "-netns", host, "-batch", "-", given="\n".join(there))

    def renumber(self, host):
        """Give the host new addresses. Its name keeps the old ones, as in a DNS cache."""
        self.last[host] += 1
        there = ["address flush dev eth0 scope global"]
        for of, suffix in self._families():
            there.append(f"address add {of(host, self.last[host])}/{suffix} dev eth0")
            there.append(f"route replace default via {of(host, 1)}")
        run(self.ip, "-netns", host, "-batch", "-", given="\n".join(there))

    def on(self, host):
        """Return the prefix that runs a command on the host."""
        return [self.ip, "netns", "exec", host]

    def drop(self, *matches, verdict="drop"):
        """Drop the packets between hosts that fit one of these nftables matches, and no others."""
        rules = "".join(f"{match} counter {verdict};" for match in matches)
        chain = f"chain between {{ type filter hook forward priority 0; {rules} }}"
        run(self.nft, "-f", "-", given=f"flush ruleset\ntable inet test {{ {chain}; }}\n")

    def dropped(self):
        """Return how many packets the current rules have dropped."""
        words = run(self.nft, "list", "ruleset").split()
        return sum(int(words[at + 1]) for at, word in enumerate(words) if word == "packets")

    def connections(self):
        """Return the local and the remote port of each end of an open TCP connection."""
        tables = "/proc/net/tcp", "/proc/net/tcp6"
        rows = [
            line.split()
            for host in self.hosts
            for line in run(*self.on(host), "cat", *tables).splitlines()
        ]
        established = [row[1:3] for row in rows if row[3] == "01"]
        return {tuple(int(end.rpartition(":")[2], 16) for end in row) for row in established}
