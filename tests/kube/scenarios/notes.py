"""Copy the notes of workers and senders from the cluster incrementally, and check them.

The copy only grows. Each check covers everything since the cluster started, so epochs are followed
across scenarios. A table row covers the messages sent during its scenario.
"""

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from tests.kube.app.gains import BEAT_SUFFIX, unpack
from tests.kube.app.load import DONE_SUFFIX, SENT_SUFFIX, read_sent
from tests.kube.app.worker import read_beats
from tests.kube.scenarios.objects import FOLDER, LOAD
from tests.kube.testbed.kubectl import Kubectl
from tests.process.history import Freeze, Outcome, Sent, Verdict, judge
from tests.process.recorder import SUFFIX as EXECUTIONS_SUFFIX
from tests.process.recorder import boottime_ns, read_executions

_DOUBLE = "partition "  # the prefix of a violation that means two owners


@dataclass(slots=True)
class Part:
    """What happened to the messages that were sent during one scenario."""

    sent: int
    failed: Counter[str]
    pause_ms: int  # the longest time from sending to acknowledgement
    executions: int
    faults: list[str] = field(default_factory=list)  # violations that are new in this scenario

    @property
    def doubles(self) -> int:
        """The number of violations that mean two owners of a partition."""
        return sum(fault.startswith(_DOUBLE) for fault in self.faults)


class Notes:
    """The local copy of the notes."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.freezes: list[Freeze] = []
        self._seen: set[str] = set()

    # --- copying

    def fetch(self, kubectl: Kubectl, pod: str) -> None:
        """Copy the new bytes through the load container of a running pod."""
        known = {path.name: path.stat().st_size for path in self.folder.iterdir()}
        command = ("python", "-m", "tests.kube.app.gains", FOLDER)
        where = ("exec", "--stdin", pod, f"--container={LOAD}", "--")
        for name, new in unpack(kubectl(*where, *command, given=json.dumps(known))).items():
            path = self.folder / name
            with path.open("wb" if path.suffix == BEAT_SUFFIX else "ab") as file:
                file.write(new)

    # --- senders and workers

    def sender(self, pod: str) -> str:
        """Return the name of the pod's newest sender, or "" if it has none."""
        return _newest(self._named(SENT_SUFFIX), pod)

    def worker(self, pod: str) -> str:
        """Return the name of the pod's newest worker."""
        return _newest(self._named(EXECUTIONS_SUFFIX), pod)

    def ended_at_once(self, running: Iterable[str]) -> set[str]:
        """Return the senders that exited without settling their messages."""
        return self._named(SENT_SUFFIX) - self._named(DONE_SUFFIX) - set(running)

    def is_served(self, sender: str, since_ns: int) -> bool:
        """Return whether a message that the sender sent after `since_ns` was acknowledged."""
        return any(
            each.begun_ns > since_ns and each.outcome is Outcome.ACKNOWLEDGED
            for each in self._sent(sender)
        )

    def is_settled(self, sender: str, until_ns: int) -> bool:
        """Return whether every message that the sender sent until `until_ns` has an outcome."""
        if (self.folder / f"{sender}{DONE_SUFFIX}").exists():
            return True
        noted = sorted((each.number, each.begun_ns) for each in self._sent(sender))
        later = [number for number, begun_ns in noted if begun_ns > until_ns]
        return bool(later) and sum(number < later[0] for number, _ in noted) == later[0] - 1

    def _sent(self, sender: str) -> Iterable[Sent]:
        path = self.folder / f"{sender}{SENT_SUFFIX}"
        return read_sent(path) if path.exists() else ()

    def _named(self, suffix: str) -> set[str]:
        return {path.name.removesuffix(suffix) for path in self.folder.glob(f"*{suffix}")}

    # --- checking

    def part(self, begun_ns: int, ended_ns: int) -> Part:
        """Check the whole history, and summarize the messages sent in the given period."""
        senders = sorted(self._named(SENT_SUFFIX))
        sent = [each for sender in senders for each in self._sent(sender)]
        executions = read_executions(self.folder)
        verdict = judge(
            executions,
            sent,
            now_ns=boottime_ns(),
            ended_ns=read_beats(self.folder),
            freezes=self.freezes,
        )
        of_part = [each for each in sent if begun_ns <= each.begun_ns < ended_ns]
        messages = {each.message for each in of_part}
        return Part(
            sent=len(of_part),
            failed=Counter(each.reason for each in of_part if _failed(each)),
            pause_ms=max((_took_ms(each) for each in of_part if not _failed(each)), default=0),
            executions=sum(each.message in messages for each in executions),
            faults=self._new_faults(verdict),
        )

    def _new_faults(self, verdict: Verdict) -> list[str]:
        new = [fault for fault in verdict.faults if fault not in self._seen]
        self._seen.update(new)
        return new


def _failed(sent: Sent) -> bool:
    return sent.outcome is not Outcome.ACKNOWLEDGED


def _took_ms(sent: Sent) -> int:
    return (sent.ended_ns - sent.begun_ns) // 1_000_000


def _newest(names: Iterable[str], pod: str) -> str:
    """Return the pod's newest name. Names start with the pod name and the container's start
    time.
    """
    of_pod = [name for name in names if name.rpartition(".")[0] == pod]
    return max(of_pod, key=_started_ns, default="")


def _started_ns(name: str) -> int:
    return int(name.rpartition(".")[2].partition("-")[0])
