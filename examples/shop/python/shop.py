"""A shop of two entities: articles count their stock, and customers their purchases."""

import parti


class SoldOut(parti.EntityError):
    pass


class Tally(parti.Entity):
    count: int = 0

    @parti.shared
    async def pieces(self) -> int:
        return self.count


class Customer(Tally):
    async def thank(self, pieces: int) -> None:
        self.count += pieces


class Article(Tally):
    async def sell(self, buyer: str) -> int:
        if self.count == 0:
            raise SoldOut(self.key)
        self.tell(Customer.thank, buyer, 1)
        return await self.restock(-1)

    async def reorder(self, seconds: int) -> None:
        self.remind(Article.restock, 3, after=seconds)

    async def restock(self, pieces: int) -> int:
        self.count += pieces
        return self.count


if __name__ == "__main__":
    parti.EntityWorker(Article, Customer, store="sqlite:///shop.db").run_forever()
