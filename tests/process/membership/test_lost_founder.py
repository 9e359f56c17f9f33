"""A member that keeps `--bootstrap` and loses its disk founds no second cluster."""

import shutil

import pytest

from parti_sidecar.main import EXIT_CANNOT_START
from tests.process.pods import pods, wait_voters

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


async def test_the_founder_exits_with_the_remedy_and_can_then_join(tmp_path):
    async with pods(tmp_path, "a", "b", "c") as (founder, *others):
        founder.start("--bootstrap", "--bootstrap-listen-ms", "200")
        cluster_id = (await founder.wait_state("ready")).cluster_id
        for pod in others:
            pod.start("--join", founder.peer)
            await pod.wait_state("ready")
        for pod in others:
            await wait_voters(pod, 3)
        founder.kill()
        shutil.rmtree(founder.data)
        founder.start("--bootstrap", "--bootstrap-listen-ms", "1h")
        assert await founder.ended() == EXIT_CANNOT_START
        last = founder.log.read_text().splitlines()[-1]
        assert (cluster_id in last, founder.peer in last, "`join`" in last) == (True, True, True)
        founder.start("--join", ",".join(pod.peer for pod in others))
        assert (await founder.wait_state("ready")).cluster_id == cluster_id
