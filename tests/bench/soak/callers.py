"""The three ways to call an account: the Python client, the call route and the gateway."""

import json
from contextlib import aclosing, suppress
from typing import Any

import aiohttp

import parti
from tests.bench.soak.accounts import Account, RefusedError


class PlannedError(Exception):
    """The method `fail` has run."""


class SdkCaller:
    def __init__(self, client: parti.Client) -> None:
        self._client = client

    async def call(self, method: str, key: str, *args: object, call_id: str | None = None) -> Any:
        try:
            return await getattr(self._client.entity(Account, key, call_id=call_id), method)(*args)
        except (RefusedError, parti.HandlerFailed) as error:
            _raise_if_planned(f"{type(error).__name__}: {error}")
            raise

    async def view(self, key: str, text: str) -> None:
        """Subscribe to an account, check that it shows the text, and leave."""
        async with aclosing(self._client.entity(Account, key).follow()) as texts:
            assert await anext(texts) == text, f"{key} shows another text"


class RouteCaller:
    def __init__(self, session: aiohttp.ClientSession, address: str) -> None:
        self._session, self._url = session, f"http://{address}/v1/entities/Account"

    async def call(self, method: str, key: str, *args: object, call_id: str | None = None) -> Any:
        query = {"key": key, "id": call_id} if call_id else {"key": key}
        async with self._session.post(f"{self._url}/{method}", params=query, json=args) as response:
            await _check_status(response)
            return await response.json()

    async def view(self, key: str, text: str) -> None:
        url, headers = f"{self._url}/follow?key={key}", {"Accept": "text/event-stream"}
        async with self._session.post(url, headers=headers, read_bufsize=1 << 20) as response:
            await _check_status(response)
            async for line in response.content:
                if line.startswith(b"data:"):
                    event = json.loads(line.removeprefix(b"data:"))
                    if "chunk" not in event:
                        raise ConnectionError(event)
                    assert event["chunk"] == text, f"{key} shows another text"
                    return
        raise ConnectionError("the subscription ended without a chunk")


class GatewayCaller(RouteCaller):
    async def view(self, key: str, text: str) -> None:
        """Have a WebSocket echo the text. Reconnect if a move closes it, as clients must."""
        for _ in range(3):
            async with self._session.ws_connect(f"{self._url}/follow?key={key}") as socket:
                with suppress(ConnectionError):  # the next message tells why
                    await socket.send_str(text)
                message = await socket.receive()
            if message.type is aiohttp.WSMsgType.TEXT:
                assert message.data == text, f"{key} echoes another text"
                return
            if message.data != aiohttp.WSCloseCode.SERVICE_RESTART:
                break
        raise ConnectionError(f"the WebSocket ended with {message}")


Caller = SdkCaller | RouteCaller


async def _check_status(response: aiohttp.ClientResponse) -> None:
    if response.status != 200:
        _raise_if_planned(body := await response.text())
        raise ConnectionError(f"status {response.status}: {body}")


def _raise_if_planned(error: str) -> None:
    if RefusedError.__name__ in error or "a planned failure" in error:
        raise PlannedError(error)
