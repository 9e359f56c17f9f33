"""The virtual objects that Restate runs: the counterparts of `Counter`, `Stock` and `Meter`."""

import restate

counter, stock = restate.VirtualObject("Counter"), restate.VirtualObject("Stock")
meter = restate.VirtualObject("Meter", state_preload=False)  # it loads each key on demand

ENTRIES, READS = 10_000, 20


@stock.handler()
async def fill(context: restate.ObjectContext, articles: int) -> None:
    context.set("items", {f"article-{number:06}": 1 for number in range(articles)})


async def add(context: restate.ObjectContext) -> int:
    count = (await context.get("count") or 0) + 1
    context.set("count", count)
    return count


@meter.handler(name="add")
async def add_to_entries(context: restate.ObjectContext) -> int:
    keys = ["0", *map(str, context.random().sample(range(1, ENTRIES), READS - 1))]
    reads = [context.get(key) for key in keys]  # all are sent before the first is awaited
    found = [await read for read in reads]
    if None in found:
        raise restate.TerminalError("the object is not filled")
    for key, usage in zip(keys[:2], found, strict=False):
        usage["cents"] += 1
        context.set(key, usage)
    return found[0]["cents"]


counter.handler()(add)
stock.handler()(add)
app = restate.app([counter, stock, meter])
