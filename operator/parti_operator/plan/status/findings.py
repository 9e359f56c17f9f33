"""What all concerns found in one look, for the status and its conditions. Pure values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.plan.membership.bootstrap import Bootstrapping
from parti_operator.plan.membership.quorum import Quorum
from parti_operator.plan.membership.replacing import Replacing
from parti_operator.plan.membership.scaling import Scaling
from parti_operator.plan.model.records import IntentRecord
from parti_operator.plan.rollout.encryption import NOTHING, Encryption
from parti_operator.plan.rollout.release import Release
from parti_operator.plan.rollout.rolling import Rolling
from parti_operator.plan.settings.items import Declaring
from parti_operator.plan.settings.splitting import Splitting


@dataclass(frozen=True, slots=True)
class Findings:
    """One of each."""

    conflicts: str  # objects of others that have a child's name; "" without
    bootstrapping: Bootstrapping
    quorum: Quorum
    scaling: Scaling
    rolling: Rolling
    replacing: Replacing
    release: Release
    splitting: Splitting
    declaring: Declaring
    asked: tuple[IntentRecord, ...]
    writing: bool = False  # children differ from what the spec asks for
    held: str = ""  # what a pause holds back
    encryption: Encryption = NOTHING

    @property
    def refused(self) -> tuple[str, str] | None:
        """Why nothing may be done: a reason and a message."""
        if self.conflicts:
            return "NameConflict", self.conflicts
        if self.bootstrapping.refused:
            return "BootstrapRefused", self.bootstrapping.refused
        return None

    @property
    def progressing(self) -> Mapping[str, Any] | None:
        """The change of members or revisions that is under way."""
        return self.scaling.status or self.rolling.status
