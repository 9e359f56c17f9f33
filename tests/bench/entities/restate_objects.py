"""The virtual objects that Restate runs: the counterparts of `Counter` and `Stock`."""

import restate

counter, stock = restate.VirtualObject("Counter"), restate.VirtualObject("Stock")


@stock.handler()
async def fill(context: restate.ObjectContext, articles: int) -> None:
    context.set("items", {f"article-{number:06}": 1 for number in range(articles)})


async def add(context: restate.ObjectContext) -> int:
    count = (await context.get("count") or 0) + 1
    context.set("count", count)
    return count


counter.handler()(add)
stock.handler()(add)
app = restate.app([counter, stock])
