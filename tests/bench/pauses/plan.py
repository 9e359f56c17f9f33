"""The recipes and the failures of docs/run/failover.md."""

from typing import NamedTuple

QUICK_ELECTION = {"PARTI_ELECTION_MS": "200", "PARTI_HEARTBEAT_MS": "50"}
# The variables of the sidecars.
RECIPES = {
    "defaults": {},
    "running": QUICK_ELECTION,
    "new": {"PARTI_LEASE_TTL_MS": "700", **QUICK_ELECTION},
}
ENTITY_WAYS = ("entity", "host")
WAYS = ("sdk", *ENTITY_WAYS, "http", "gateway")
FAULTS = {
    "kill-app": "kill -9 of the application",
    "freeze-app": "SIGSTOP of the application",
    "kill-sidecar": "kill -9 of the sidecar",
    "kill-pod": "kill -9 of all processes of the pod",
    "freeze-pod": "SIGSTOP of all processes of the pod",
    "lose-node": "the pod stops, and its packets are dropped",
    "cut": "the pod keeps running, and its packets are dropped",
}
FOLLOWER, LEADER = ROLES = ("follower", "leader")


class Failure(NamedTuple):
    """A row of the table. It is measured once for each role of the faulty member."""

    title: str
    way: str
    fault: str
    roles: tuple[str, ...] = (FOLLOWER,)

    @property
    def may_overlap(self) -> bool:
        """Whether G1 allows late handlers: a frozen HTTP server cannot check the lease."""
        freezes = self.fault in ("freeze-app", "freeze-pod", "lose-node")
        return freezes and self.way in ("http", "gateway")


TABLE = (
    Failure("An SDK worker is killed", "sdk", "kill-app"),
    Failure("An SDK worker freezes", "sdk", "freeze-app"),
    Failure("An HTTP worker is killed", "http", "kill-app"),
    Failure("An HTTP worker freezes", "http", "freeze-app"),
    Failure("The application behind an entity host is killed", "host", "kill-app"),
    Failure("The server behind a gateway is killed", "gateway", "kill-app"),
    Failure("The sidecar is killed", "sdk", "kill-sidecar", ROLES),
    Failure("The pod is killed", "sdk", "kill-pod", ROLES),
    Failure("The pod freezes", "sdk", "freeze-pod", ROLES),
    Failure("The node loses power", "sdk", "lose-node", ROLES),
)
