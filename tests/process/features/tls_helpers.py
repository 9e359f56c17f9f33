"""Wait for the members of an encrypted cluster."""

from collections.abc import Sequence
from pathlib import Path

from tests.process.pods import Pod, bootstrap, join_flags


async def ready_with(all_pods: Sequence[Pod], files: Path) -> None:
    """Start a cluster whose members share these TLS files, as the pods of a PartiCluster do."""
    for pod in all_pods:
        pod.shown = str(files)
        pod.start(*join_flags(all_pods), "--cluster-id", "uid", "--tls-dir", str(files))
    await bootstrap(all_pods[0])
    for pod in all_pods:
        await pod.wait_state("ready")
