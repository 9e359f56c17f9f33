"""Describe a failed simulation, with the command that replays it."""

from tests.sim.run import Result


def report(result: Result) -> str:
    event_log = "\n".join(result.event_log)
    return (
        f"{result.error}\n{event_log}\nreplay: python -m tests.sim --replay {result.seed} --verbose"
    )
