"""Steps that the operator's tests of backups and restores share."""

from parti_operator.kube.api import POD


def play(rig, script):
    """Run the script, which gets the running operator."""

    async def main():
        run = await rig.operator()
        try:
            await script(run)
        finally:
            await run.end()

    rig.play(main)


def pod_uids(rig):
    return {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}
