"""Made-up records, for the tests of the analysis and of the command."""

from tests.bench.pekko.records import Call, History

LATENCY_S = 0.125


def calls(member, key="a", *, failing=(0, 0), until_s=30):
    """Return a call for each second. Those sent in the half-open interval `failing` fail."""
    return [
        Call(member, key, at, None if failing[0] <= at < failing[1] else at + LATENCY_S)
        for at in range(-5, until_s)
    ]


def history(*groups, executions=(), running=("m1", "m2"), ended_s=30, **more):
    """Return the history of a fault of m3, with these groups of calls."""
    every = [call for group in groups for call in group]
    return History("m3", every, list(executions), list(running), ended_s, **more)
