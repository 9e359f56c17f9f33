// The entity of tests/parti/entities/maps/shelves.py, in the release that the argument names, and
// one whose turn reads 20 entries and writes two.

import { setTimeout as sleep } from "node:timers/promises";
import { entity, EntityError, fanOut, map, serve } from "parti";

const release = process.argv[2];
const OFFSET = release === "offset" ? 1_000_000 : 0;
const upgrade = (numbers) => numbers.map((n) => n + OFFSET);
const shown = (numbers) => numbers.map((n) => n - OFFSET);
const pairs = (found) => [...found].map(([key, numbers]) => [key, shown(numbers)]);
const byBytes = ([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b));

async function step(c, action, name, key, number) {
  const one = c.maps[name];
  if (action === "get") return one.get(key).then((numbers) => numbers && shown(numbers));
  if (action === "many") return pairs(await one.getMany(key)).sort(byBytes);
  if (action === "page") return pairs(await one.page(key));
  if (action === "count") return one.count();
  if (action === "wait") return sleep(name);
  if (action === "set") return one.set(key, [number + OFFSET]);
  if (action === "edit") return void (await one.get(key))?.push(number + OFFSET);
  if (action === "delete") return one.delete(key);
  if (action === "clear") return one.clear();
  if (action === "reset") return c.deleteState();
  if (action === "erase") return c.eraseEntity();
  throw new EntityError("Undone");
}

async function read(c, steps) {
  const [turn, seen] = [c.state.turn, []];
  for (const each of steps) seen.push((await step(c, ...each)) ?? null);
  return { turn, seen };
}

const Shelf = entity("Shelf", {
  state: { turn: 0 },
  version: OFFSET ? 2 : 1,
  maps: { left: map({ upgrade }), right: map({ upgrade }) },
  turns: {
    async run(c, steps) {
      const { turn, seen } = await read(c, steps);
      return { turn: (c.state.turn = turn + 1), seen };
    },
  },
  shared: { read },
  watches: { watch: fanOut(read) },
});

const DictShelf = entity("Shelf", {
  state: { turn: 0, left: {} },
  turns: { fill: (c, items) => void (c.state.left = items) },
});

const Sized = entity("Sized", {
  state: {},
  maps: { entries: map() },
  turns: {
    async add(c, keys) {
      const found = await c.maps.entries.getMany(keys);
      found.get(keys[0]).quantity++;
      c.maps.entries.set(keys[1], { meter: "api", quantity: found.get(keys[1]).quantity + 1 });
      return found.size;
    },
  },
});

await (release === "dict" ? serve(DictShelf) : serve(Shelf, Sized));
