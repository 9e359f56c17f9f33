"""A shared method that reads an index never answers with a turn that is rolled back."""

import asyncio
from dataclasses import make_dataclass

import pytest

import parti
from parti.entities.testing import Sandbox


def names_of(show):
    return sorted(show._by_name)


@pytest.mark.slow_cases
@pytest.mark.parametrize("frozen", [False, True])
@pytest.mark.parametrize(("saved", "declined"), [("A", "AB"), ("A", ""), ("", "B")])
async def test_the_answer_has_only_saved_seats(frozen, saved, declined):
    seat = make_dataclass("Seat", [("name", str)], frozen=frozen)
    changed, was_read, decline = asyncio.Event(), asyncio.Event(), asyncio.Event()

    class Show(parti.Entity):
        seats: list[seat] = []
        _progress = None

        def __init__(self):
            self._by_name = {one.name: one for one in self.seats}

        async def book(self, names: str) -> None:
            self.seats, self._progress = [*map(seat, names)], ["paying"]
            self._by_name.clear()
            self._by_name.update({one.name: one for one in self.seats})
            if names == declined:
                changed.set()
                await decline.wait()
                raise parti.EntityError

        @parti.shared
        async def booked(self) -> list[str]:
            was_read.set()
            return names_of(self)

        @parti.shared
        async def progress(self) -> list[str] | None:
            return self._progress

    async with Sandbox(Show) as box:
        await (show := box.entity(Show, "a")).book(saved)
        turn = asyncio.ensure_future(show.book(declined))
        await changed.wait()
        read = asyncio.ensure_future(show.booked())
        await was_read.wait()
        assert await show.progress() == ["paying"], "another attribute does not wait"
        decline.set()
        assert (await asyncio.gather(turn, read, return_exceptions=True))[1] == [*saved]
        assert await show.progress() is None, "the default of the class"
