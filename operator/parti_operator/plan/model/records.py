"""Read and write `status.intents`: the cordons, drains and removals set by the operator. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.observed import Intent


@dataclass(frozen=True, slots=True)
class IntentRecord:
    """A cordon, drain or removal that the operator has requested, or is about to, for a member."""

    member_id: int
    # The furthest step that the operator has requested for the member: cordon, drain or removal.
    intent: Intent
    # The member's earlier cordon or drain setting, to restore when the operator has finished.
    before: Intent

    def as_status(self) -> dict[str, str]:
        return {
            "memberID": f"{self.member_id:016x}",
            "intent": self.intent.value,
            "before": self.before.value,
        }


def read_records(status: Mapping[str, Any]) -> dict[int, IntentRecord]:
    """Return the records in `status.intents`, by member ID."""
    return {record.member_id: record for record in map(_read, status.get("intents", ()))}


def _read(entry: Mapping[str, Any]) -> IntentRecord:
    return IntentRecord(
        int(entry["memberID"], 16), Intent(entry["intent"]), Intent(entry["before"])
    )
