"""An in-memory API server that answers one kind of request with an HTTP error.

The answer goes through the operator's real client, so that the client decides what it means.
"""

import asyncio
import json
from dataclasses import dataclass
from http import HTTPStatus
from unittest import mock

from kubernetes.aio.client import ApiException

from parti_operator.kube import client
from parti_operator.kube.api import KINDS
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.virtual_time import now_ms

WORDS = "the words of the server"
TIMEOUT = 0
_VERBS = ("get", "list", "apply", "merge", "create", "delete", "evict")


@dataclass(frozen=True)
class Answer:
    """An error response; with the status `TIMEOUT`, none comes."""

    status: int
    of_webhook: bool = False

    @property
    def words(self):
        return "no answer within" if self.status == TIMEOUT else WORDS

    async def request(self, *_arguments, **_options):
        if self.status == TIMEOUT:
            await asyncio.Event().wait()
        reason = HTTPStatus(self.status).phrase
        source = 'admission webhook "policy.example" denied the request: ' * self.of_webhook
        body = {"kind": "Status", "reason": reason.replace(" ", ""), "message": source + WORDS}
        raise ApiException(self.status, reason, body=json.dumps(body))


class FailingKube(MemoryKube):
    """A `MemoryKube` that records the kinds of requests, as "verb plural", and fails one."""

    def __init__(self):
        super().__init__(latency_ms=1)
        self.seen = set()
        self.first_failure_ms = None
        self._failing, self._for_ms, self._client = "", 0, None
        for verb in _VERBS:
            setattr(self, verb, self._intercepted(verb))

    def begin_failing(self, request, answer, for_ms):
        """Give these requests the answer, for this long from the first one."""
        with mock.patch.multiple(client, ApiClient=mock.DEFAULT, DynamicClient=lambda _: answer):
            self._client = client.Kube(None, lambda *_: None)
        self._failing, self._for_ms = request, for_ms

    def _intercepted(self, verb):
        working = getattr(self, verb)

        async def call(subject, *arguments, **options):
            kind = KINDS[subject["kind"]] if isinstance(subject, dict) else subject
            plural = "pods" if verb == "evict" else kind.plural
            request = f"{verb} {plural}" + ("/status" if options.get("subresource") else "")
            self.seen.add(request)
            method = getattr(self._client, verb) if self._fails(request) else working
            return await method(subject, *arguments, **options)

        return call

    def _fails(self, request):
        if request != self._failing:
            return False
        self.first_failure_ms = self.first_failure_ms or now_ms()
        return now_ms() - self.first_failure_ms < self._for_ms
