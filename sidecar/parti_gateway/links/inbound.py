"""The owner's links: those that other members have dialled.

Only an origin knows that none of its requests is on the way. So a leaving owner asks the origins
to close their links, and rejects their requests until they have. An origin repeats a rejected
request, whereas one that meets a closed link has an unknown outcome.
"""

import logging
from collections.abc import Callable

from parti_common.logs import event
from parti_gateway.context import Context
from parti_gateway.limits import LINKS_CLOSED_MS
from parti_gateway.links.frames import GO_AWAY, WHOLE_LINK, Hello, Open
from parti_gateway.links.link import Link
from parti_gateway.links.socket_link import SocketLink

_log = logging.getLogger(__name__)


class InboundLinks:
    """The links whose handshake has succeeded. `accept` gets their new streams."""

    def __init__(self, context: Context, accept: Callable[[Link, Open], None]) -> None:
        self.up: set[SocketLink] = set()
        self._context = context
        self._accept = accept
        self._is_leaving = self._is_overdue = False
        self._until_ms = 0

    def new(self, hello: Hello | None) -> SocketLink:
        """Return the protocol for an accepted connection."""
        link = SocketLink(self._context, hello, self._changed)
        link.accept, link.is_wanted = self._accept, self._takes_links
        return link

    def leave(self, now_ms: int, until_ms: int) -> None:
        """Complete no more handshakes, and ask the origins to close their links."""
        self._is_leaving, self._until_ms = True, min(now_ms + LINKS_CLOSED_MS, until_ms)
        for link in self.up:
            link.send(WHOLE_LINK, GO_AWAY)

    def have_ended(self, now_ms: int) -> bool:
        """Return whether all links are closed, or are overdue and have nothing left to send."""
        if self.up and now_ms >= self._until_ms and not self._is_overdue:
            self._is_overdue = True
            what = "leaving although other gateways have not closed their links"
            event(_log, what, level=logging.WARNING, links=len(self.up))
        return all(self._is_overdue and not link.unsent_bytes() for link in self.up)

    def close(self) -> None:
        """Abort all links."""
        for link in list(self.up):
            link.close()

    def _takes_links(self) -> bool:
        return not self._is_leaving

    def _changed(self, link: SocketLink) -> None:
        (self.up.add if link.is_up else self.up.discard)(link)
