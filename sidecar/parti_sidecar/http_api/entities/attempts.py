"""Decides whether and when a call is sent again.

Every call has an id, so sending it again is safe. Messages are not marked idempotent: the router
would then repeat them itself, and a refusal of its repeat would hide that the first may have run.
"""

from __future__ import annotations

import asyncio
import random
from typing import Final
from urllib.parse import quote

import msgspec

from parti_shard.errors import Executed, Failure
from parti_shard.ids import BY_KEY
from parti_sidecar.app_api.unary_sends import SendRequest
from parti_sidecar.http_api.entities import outcomes
from parti_sidecar.http_api.entities.requests import ID_HEADER, EntityCall
from parti_sidecar.http_api.exchange import HttpResponse

PAUSE_S: Final = 0.02  # before the second attempt; doubles each time, with jitter
PAUSE_S_MAX: Final = 1.0
# An attempt with less time is not made: its timeout would turn "not executed" into "unknown".
ATTEMPT_S_MIN: Final = 0.1


class Attempts:
    """The attempts of one call so far. `doubt` is the last one that may have run."""

    def __init__(self, call: EntityCall) -> None:
        self.doubt: Failure | None = None
        self._call = call
        self._payload = msgspec.json.encode(call.envelope)
        self._now = asyncio.get_running_loop().time
        self._deadline_s = self._now() + call.timeout_ms / 1000
        self._pause_s = PAUSE_S

    def message(self) -> SendRequest:
        """Return the message of the next attempt."""
        left_ms = max(1, round((self._deadline_s - self._now()) * 1000))
        return SendRequest(BY_KEY, self._call.key, self._payload, left_ms, self._call.headers)

    def pause_after(self, result: outcomes.Answer | Failure) -> float | None:
        """Return the seconds until the next attempt, or None if this result is final."""
        if not (isinstance(result, Failure) and outcomes.may_pass(result)):
            return None
        if result.executed is not Executed.NO:
            self.doubt = result
        pause_s = self._pause_s * random.uniform(0.5, 1.0)  # noqa: S311 - jitter
        self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
        return None if self._now() + pause_s + ATTEMPT_S_MIN > self._deadline_s else pause_s

    def response_for(self, result: outcomes.Answer | Failure) -> HttpResponse:
        """Return the response for the last attempt's result."""
        return self.with_id(outcomes.response_for(result, self.doubt))

    def with_id(self, response: HttpResponse) -> HttpResponse:
        """Return the response with the header that names the call's id."""
        headers = (*response.headers, (ID_HEADER, quote(self._call.envelope.id, safe="")))
        return msgspec.structs.replace(response, headers=headers)
