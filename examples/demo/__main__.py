"""`python -m examples.demo`: run the demo and exit with 1 on a fault.

On a terminal, the cluster keeps running afterwards.
"""

import asyncio
import logging
import shutil
import signal
import sys
import traceback
from pathlib import Path

from examples.demo.narrator import Narrator
from examples.demo.story import Story
from parti_cli.dev.cluster import DevCluster
from parti_cli.errors import CliError

_FOLDER = Path(".parti/demo")
_DEADLINE_S = 150.0
_TRY_NEXT = (
    "parti dev status --dir .parti/demo",
    "parti dev run --dir .parti/demo -- parti members",
    "parti dev run --dir .parti/demo -- parti explain 7",
    "parti dev run --dir .parti/demo -- parti watch    (and meanwhile: add, kill m1, pause m4)",
    "examples/hello/app.py is the smallest application of your own",
)


def main() -> int:
    """Run the demo and return the exit code."""
    narrator = Narrator()
    logging.getLogger("parti").setLevel(logging.ERROR)  # the demo breaks connections on purpose
    signal.signal(signal.SIGTERM, _interrupt)
    cluster = DevCluster(_FOLDER)
    try:
        _clear_folder(cluster)
        with cluster:
            good = asyncio.run(_run_story(cluster, narrator))
            if sys.stdin.isatty() and sys.stdout.isatty():
                _wait_for_interrupt(narrator)
    except KeyboardInterrupt:
        return 130
    except CliError as error:  # the error already names the log to read
        narrator.verdict(f"the demo could not continue: {error}", good=False)
        return 1
    except TimeoutError as error:
        narrator.verdict(f"the demo could not continue: {str(error) or 'too slow'}", good=False)
        good = False
    except Exception:  # noqa: BLE001  # - report any failure, with the place of the logs
        narrator.verdict("the demo could not continue", good=False)
        traceback.print_exc()
        good = False
    if not good:
        narrator.show(f"The logs are in {cluster.files.directory / 'members'}.")
    return 0 if good else 1


async def _run_story(cluster: DevCluster, narrator: Narrator) -> bool:
    async with asyncio.timeout(_DEADLINE_S):
        return await Story(cluster, cluster.files.directory, narrator).run()


def _clear_folder(cluster: DevCluster) -> None:
    """Delete the files of the last run. Raises CliError while another demo is running."""
    if cluster.files.exists() and cluster.running():
        raise CliError(
            "another demo is running here",
            hint="End it with Ctrl-C, or with: parti dev down --dir .parti/demo",
        )
    shutil.rmtree(_FOLDER, ignore_errors=True)


def _wait_for_interrupt(narrator: Narrator) -> None:
    narrator.step("The cluster keeps running until Ctrl-C. In another terminal, try:")
    for command in _TRY_NEXT:
        narrator.show(command)
    try:
        signal.pause()
    except KeyboardInterrupt:
        narrator.say("ending the cluster")


def _interrupt(_number: int, _frame: object) -> None:
    raise KeyboardInterrupt


if __name__ == "__main__":
    sys.exit(main())
