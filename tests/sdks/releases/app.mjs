// Three releases of one application, each for the SDK of its time: see test_releases.py.

import * as parti from "parti";
import { z } from "zod";

const age = ["0.3", "0.4", "today"].indexOf(process.argv[2]);
const text = z.string().default("");
const phase = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("open"), since: z.number() }),
  z.object({ kind: z.literal("sent"), by: z.string() }),
]);
const home = z.object({ city: text, ...(age > 1 && { zip: text }) });
const item = z.object({ id: z.number(), n: z.number(), phase, home, note: text });

const Desk = parti.entity("Desk", {
  state: age ? z.object({ items: z.array(item).default([]) }) : { items: [] },
  turns: {
    add: (c, given) => c.state.items.push(given),
    count: (c) => c.state.items.forEach((each) => each.n++),
    drop: (c) => void c.state.items.shift(),
  },
  shared: { read: (c) => c.state.items },
});

const journal = () =>
  parti.entity("Journal", {
    state: {},
    logs: { items: parti.log() },
    turns: { add: (c, given) => (c.logs.items.append(given), c.logs.items.read(0)) },
  });

await parti.serve(Desk, ...(age ? [journal()] : []));
