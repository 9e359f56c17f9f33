"""Read and write `status.intents`, the record of intents that the operator has set. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.observed import Intent


@dataclass(frozen=True, slots=True)
class IntentRecord:
    """An intent that the operator has set, or is about to set, on a member."""

    member_id: int
    intent: Intent  # the strongest intent that the operator has requested
    before: Intent  # the intent to restore afterwards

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
