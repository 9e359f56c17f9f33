"""Waiting for the state of a local cluster."""

import time

from parti_cli.dev.cluster import START_TIMEOUT_S, DevCluster


def wait_settled(cluster: DevCluster, *, timeout_s: float = START_TIMEOUT_S) -> None:
    """Wait until every running member knows an owner for every partition."""
    deadline = time.monotonic() + timeout_s
    for name in cluster.running():
        while (count := cluster._unsettled(name)) != 0:
            problem = f"sees {count} partitions without an owner" if count > 0 else "is silent"
            assert time.monotonic() < deadline, f"{name} {problem}; see {cluster.files.directory}"
            time.sleep(0.05)
