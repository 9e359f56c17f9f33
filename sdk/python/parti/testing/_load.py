"""The load that workers have reported to the fake sidecar."""

from __future__ import annotations

from collections import defaultdict

from parti_proto import app_pb2


class FakeLoad:
    """The sums of all reports, by partition. A worker reports once a second."""

    def __init__(self) -> None:
        self.seconds: defaultdict[int, float] = defaultdict(float)  # time in handlers
        self.charges: defaultdict[int, float] = defaultdict(float)

    def add(self, report: app_pb2.Load) -> None:
        """Add a worker's report."""
        for sums, amounts in ((self.seconds, report.seconds), (self.charges, report.charges)):
            for partition, amount in zip(report.partition, amounts, strict=False):
                sums[partition] += amount
