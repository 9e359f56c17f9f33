"""The page's lookup: where a key or partition is, as `parti locate` says, and why.

What the user has typed can have several readings: `7` is a key and a partition's number, and
`caf%C3%A9` is a key and the way in which a URL spells another. Each reading gets its own answer.
"""

import asyncio
import re
from collections.abc import Iterator
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from parti_common.text.escapes import originals, visible
from parti_proto import admin_pb2, app_pb2
from parti_server.http.exchange import HttpRequest, HttpResponse, json_response
from parti_shard.errors import PartiError
from parti_shard.ids import PartitionId
from parti_shard.leader.explain import WITHOUT_LEADER
from parti_sidecar.app_api.table_messages import located, table_of
from parti_sidecar.http_api.live.controls import why_not_own_page
from parti_sidecar.http_api.live.tags import Html, tag
from parti_sidecar.peer_api.leader_calls import LeaderCalls
from parti_sidecar.running.sidecar import RunningSidecar

EXPLAIN_TIMEOUT_S: Final = 3.0  # the leader may itself wait for a silent member, twice
_EXPLAIN: Final = "/parti.v1.Admin/ExplainPartition"
_NUMBER: Final = re.compile(r"\s*[0-9]{1,9}\s*")


class Search(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the page looks up. A click on the map or on a key has only one reading."""

    text: str = ""
    only_partition: bool = False
    key: bytes | None = None  # in base64


def readings(search: Search) -> Iterator[tuple[str, app_pb2.LocateRequest]]:
    """Yield the title and the request of each way to read the search."""
    if search.key is not None:
        yield _of_key(search.key)
        return
    if _NUMBER.fullmatch(search.text):
        partition = int(search.text)
        yield f"Partition {partition}", app_pb2.LocateRequest(partition=partition)
    if search.only_partition:
        return
    key = search.text.encode()
    unescaped = [each for each in originals(search.text) if each != key]
    for each in unescaped:
        is_text = each == each.decode(errors="replace").encode()
        yield _of_key(each, f" (each escape is one {'character' if is_text else 'byte'})")
    yield _of_key(key, " (with backslashes, as typed)" if unescaped else "")
    if (decoded := unquote_to_bytes(key)) != key:
        yield _of_key(decoded, " (percent-decoded, as in a URL)")


def _of_key(key: bytes, remark: str = "") -> tuple[str, app_pb2.LocateRequest]:
    return f'Key "{visible(key)}"{remark}', app_pb2.LocateRequest(key=key)


class Lookup:
    """Serves `POST /live/lookup`. It changes nothing, so it works without the controls."""

    def __init__(self, sidecar: RunningSidecar) -> None:
        self._sidecar = sidecar
        self._leader = LeaderCalls(sidecar)

    async def answer(self, request: HttpRequest) -> HttpResponse:
        if why := why_not_own_page(request):
            return json_response(HTTPStatus.FORBIDDEN, {"message": why})
        try:
            search = msgspec.json.decode(request.body, type=Search)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return json_response(HTTPStatus.BAD_REQUEST, {"message": str(error)})
        found = await asyncio.gather(*(self._article(*each) for each in readings(search)))
        return json_response(HTTPStatus.OK, {"html": "".join(found)})

    async def _article(self, title: str, request: app_pb2.LocateRequest) -> Html:
        try:
            why = await self._why(located(request, table_of(self._sidecar)).partition.partition)
            # Read the table again, because the leader's reply may have taken seconds.
            table = table_of(self._sidecar)
            reply = located(request, table)
        except PartiError as error:
            return tag("article", tag("h3", title), tag("p", error.failure.message, class_="dim"))
        state = reply.partition
        facts = {
            "Partition": state.partition,
            "Owner": reply.owner_name or "none",
            "Epoch": state.epoch,
            "Pinned to": table.pinned_name(PartitionId(state.partition)) or "none",
        }
        listed = (tag("div", tag("dt", name), tag("dd", value)) for name, value in facts.items())
        return tag("article", tag("h3", title), tag("dl", *listed), tag("p", why))

    async def _why(self, partition: int) -> str:
        """Return the text of `parti explain`."""
        request = admin_pb2.ExplainPartitionRequest(partition=partition)
        caller = f"page of member {self._sidecar.me:016x}"
        try:
            reply = await self._leader.order(
                _EXPLAIN,
                request,
                admin_pb2.ExplainPartitionReply,
                caller,
                EXPLAIN_TIMEOUT_S,
                patient=False,
            )
        except PartiError:
            return WITHOUT_LEADER
        return reply.explanation
