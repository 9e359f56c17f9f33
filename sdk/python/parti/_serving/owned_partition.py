"""The view that a partition task has of the partition in which it runs."""

from parti._serving.assignment_state import Assignment, Concurrency, Lane
from parti._serving.lanes import OnOutcome, Runners
from parti._values import Message, boottime_ms


class OwnedPartition:
    """A worker's ownership of one partition in one epoch, with its lease and message queues."""

    def __init__(self, assignment: Assignment, runners: Runners, concurrency: Concurrency) -> None:
        self.partition = assignment.partition
        self.epoch = assignment.epoch
        self.lineage = assignment.lineage
        self.assignment = assignment
        self.runners = runners
        self._concurrency = concurrency

    def may_run(self) -> bool:
        """Return whether work may start now: the lease is valid and the epoch is not ending."""
        return not self.assignment.ending and boottime_ms() < self.runners.lease_until_ms

    def held(self) -> bool:
        """Return whether running work may continue, which it also may during a handover."""
        return not self.assignment.cut and boottime_ms() < self.runners.lease_until_ms

    async def leased(self) -> None:
        """Wait until work may start. The end of the epoch cancels the waiting task."""
        while not self.may_run():
            await self.runners.prolonged.wait()

    def lane_name(self, message: Message) -> bytes | int | None:
        """Return the name of the message's lane. The messages of a lane run one at a time."""
        if self._concurrency == "partition":
            return None
        return message.key if self._concurrency == "key" else message.id

    def offer(self, message: Message, on_outcome: OnOutcome) -> bool:
        """Queue a feed's message in its lane. Return False if the epoch is already ending.

        The message's id must come from `Runners.offer_ids`.
        """
        assignment, name = self.assignment, self.lane_name(message)
        if assignment.ending:
            return False
        if (lane := assignment.lanes.get(name)) is None:
            lane = assignment.lanes[name] = Lane(assignment, name)
        self.runners.offered[message.id] = on_outcome
        assignment.open_count += 1
        lane.queue.append(message)
        if not lane.scheduled:
            self.runners.schedule(lane)
            self.runners.wake()
        return True
