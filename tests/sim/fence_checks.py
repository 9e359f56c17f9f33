"""Check that an assignment's ancestors fence all former owners of its keys, and no current one."""

from parti_proto import app_pb2
from parti_shard.state_machine.table import Table


class FenceChecks:
    """Checks each assignment against all earlier ones of the run."""

    def __init__(self) -> None:
        self._newest: dict[tuple[int, int], int] = {}  # partition, modulus -> epoch

    def assigned(self, assign: app_pb2.Assign, table: Table) -> None:
        fences = {one.partition: one.epoch for one in assign.ancestors}
        fences[assign.partition] = assign.epoch
        for partition, epoch in fences.items():
            assert epoch <= table.epoch[partition], f"{assign} fences the owner of {partition}"
        for (partition, modulus), epoch in self._newest.items():
            if modulus < assign.partitions and assign.partition % modulus == partition:
                assert fences.get(partition, 0) > epoch, f"{assign} leaves {partition} unfenced"
        held = assign.partition, assign.partitions
        self._newest[held] = max(self._newest.get(held, 0), assign.epoch)
