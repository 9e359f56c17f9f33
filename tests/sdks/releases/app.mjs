// An application for the SDK of today and of the last release: see test_releases.py.

import * as parti from "parti";
import { z } from "zod";

const text = z.string().default("");
const phase = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("open"), since: z.number() }),
  z.object({ kind: z.literal("sent"), by: z.string() }),
]);
const home = z.object({ city: text, zip: text });
const item = z.object({ id: z.number(), n: z.number(), phase, home, note: text });

const Desk = parti.entity("Desk", {
  state: z.object({ items: z.array(item).default([]) }),
  turns: {
    add: (c, given) => c.state.items.push(given),
    count: (c) => c.state.items.forEach((each) => each.n++),
    drop: (c) => void c.state.items.shift(),
  },
  shared: { read: (c) => c.state.items },
});

const Journal = parti.entity("Journal", {
  state: {},
  logs: { items: parti.log() },
  turns: { add: (c, given) => (c.logs.items.append(given), c.logs.items.read(0)) },
});

await parti.serve(Desk, Journal);
