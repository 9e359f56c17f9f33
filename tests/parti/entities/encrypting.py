"""A wrapper that changes all of the users' data, as a store that encrypts it does."""

import dataclasses

from parti.entities.stores import Page, Saved


def flipped(data):
    return bytes(byte ^ 0xFF for byte in data)


def _due(row):
    return row and row._replace(call=flipped(row.call))


class _Forwarding:
    def __init__(self, real):
        self.real = real

    def __getattr__(self, name):
        return getattr(self.real, name)


class _Rows(_Forwarding):
    async def page(self, *query):
        return [(at, number, flipped(data)) for at, number, data in await self.real.page(*query)]

    async def read(self, ids):
        return {name: flipped(data) for name, data in (await self.real.read(ids)).items()}


class Encrypting(_Forwarding):
    async def commit(self, writes):
        def sealed(write):
            return dataclasses.replace(
                write,
                states={
                    k: x and Saved(x.version, flipped(x.data)) for k, x in write.states.items()
                },
                due={name: _due(row) for name, row in write.due.items()},
                receipts=flipped(write.receipts),
                calls={name: (*x[:2], flipped(x[2])) for name, x in write.calls.items()},
            )

        return await self.real.commit([*map(sealed, writes)])

    async def load(self, ids):
        return {k: x._replace(data=flipped(x.data)) for k, x in (await self.real.load(ids)).items()}

    async def due(self, windows, now_ms):
        pages = await self.real.due(windows, now_ms)
        return [Page([*map(_due, rows)], later_ms) for rows, later_ms in pages]

    async def pending(self, kind, **query):
        return [*map(_due, await self.real.pending(kind, **query))]

    async def spans(self, spans):
        return [[*map(_due, rows)] for rows in await self.real.spans(spans)]

    async def kept(self, ids, now_ms):
        found = await self.real.kept(ids, now_ms)
        return {name: (flipped(answer), digest) for name, (answer, digest) in found.items()}

    def receipt_rows(self):
        return _Rows(self.real.receipt_rows())
