"""The data of the live page's map: each partition's owner, load, move and pin."""

import math
from typing import Final

from parti_proto import admin_pb2
from parti_shard.state_machine.policy import LoadBy
from parti_shard.state_machine.table import Table

SHADES: Final = 100
_UNITS: Final = {
    LoadBy.MESSAGES: "messages/s",
    LoadBy.TIME: "running handlers",
    LoadBy.CHARGES: "charges/s",
}


def partition_map(table: Table, traffic: admin_pb2.GetTrafficReply) -> dict[str, object]:
    """Return the map as JSON values. Owners and targets are positions in `members`; -1 is none.

    A shade is the square root of a load relative to `heaviest`, so that light loads stay visible.
    """
    owning = {*table.owner, *table.target}
    names = {
        each: record.name
        for each, record in table.members.items()
        if each in owning or not record.router_only
    }
    # Sort by length first, so that "m2" comes before "m10".
    members = sorted(names, key=lambda each: (len(names[each]), names[each]))
    position = {member: at for at, member in enumerate(members)}
    loads = _loads(table.partitions, traffic)
    heaviest = max(loads, default=0.0)
    return {
        "members": [names[each] for each in members],
        "owners": [position.get(owner, -1) for owner in table.owner],
        "targets": {at: position[each] for at, each in enumerate(table.target) if each},
        "pins": sorted([*table.pins, *table.waiting_pins]),
        "shades": [round(SHADES * math.sqrt(each / heaviest)) if each else 0 for each in loads],
        "heaviest": heaviest,
        "unit": _UNITS[table.policy.load_by],
    }


def _loads(partitions: int, traffic: admin_pb2.GetTrafficReply) -> list[float]:
    """Return each partition's load; after a move, both of its owners report a part of it."""
    loads = [0.0] * partitions
    for member in traffic.members:
        for partition, load in zip(member.load_partition, member.load_per_s, strict=False):
            if partition < partitions and 0 < load < math.inf:
                loads[partition] += load
    return loads
