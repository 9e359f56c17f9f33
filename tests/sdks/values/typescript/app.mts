// The table's program in TypeScript: see ../python_app.py. The test writes table.mts.

import { inspect, isDeepStrictEqual } from "node:util";
import { call, entity, EntityError, log, type Log, serve } from "parti";
import { ABSENT, rows } from "./table.mjs";

type Box = { payload: unknown };

const mode = process.argv[2];
const verdict = (got: unknown, want: unknown) =>
  isDeepStrictEqual(got, want) ? "equal" : `changed to ${inspect(got)}`.replace(/[^ -~]/g, "?");

function kindOf(name: string, value: unknown) {
  return entity(name, {
    state: { turns: 0, payload: null as unknown },
    turns: {
      put: (c) => void (c.state = { turns: 1, payload: value }),
      check: (c) => (c.state.turns++ ? verdict(c.state.payload, value) : "missing"),
    },
    shared: {
      take: (_, box: Box) => verdict(box.payload, value),
      give: (): Box => ({ payload: value }),
      throw(): void {
        throw new EntityError("Carrier", { payload: value });
      },
    },
  });
}

function withoutPayload(name: string) {
  return entity(name, {
    state: { turns: 0 },
    turns: { check: (c) => ((c.state = { turns: c.state.turns + 1 }).turns > 1 ? "equal" : "missing") },
  });
}

const OldProfile = entity("Profile", {
  state: {
    credit: 0,
    bought: 0,
    terms: { days: 1 },
    card: { tier: 0, rebate: 0 },
    items: [] as { id: number; note: string }[],
  },
  turns: {
    fill(c) {
      const items = ["a", "b"].map((note, index) => ({ id: index + 1, note }));
      c.state = { credit: 500, bought: 100, terms: { days: 2 }, card: { tier: 1, rebate: 7 }, items };
    },
    read({ state: { credit, bought, terms, card, items } }) {
      return { credit, bought, terms: { days: terms.days }, card, items };
    },
  },
});

const NewProfile = entity("Profile", {
  state: {
    level: 3,
    points: 0,
    terms: { days: 1, fee: 5 },
    card: { tier: 0 },
    items: [] as { id: number }[],
  },
  turns: {
    edit(c) {
      const { level, points, terms, card, items } = c.state;
      terms.days += 1;
      card.tier += 1;
      c.state = { level, points, terms, card, items: items.slice(1) };
      return [level, points, terms.days, terms.fee];
    },
  },
});

const entry = { author: "typescript", size: 1e21, tags: ["é\0🍎"] };
type Entry = typeof entry;
const appended = (entries: Log<Entry>) => (entries.append(entry), entries.read(0));

const OldDiary = entity("Diary", {
  state: { notes: [] as Entry[] },
  logs: { pages: log<Entry>() },
  turns: { write: (c) => appended(c.logs.pages), note: (c) => (c.state.notes.push(entry), c.state.notes) },
});

const NewDiary = entity("Diary", {
  state: {},
  logs: { pages: log<Entry>(), notes: log<Entry>() },
  turns: { write: (c) => appended(c.logs.pages), note: (c) => appended(c.logs.notes) },
});

async function outcomes(name: string, value: unknown) {
  const remote = call(kindOf(name, value), "typescript");
  const places = {
    argument: () => remote.take({ payload: value }),
    result: async () => verdict((await remote.give()).payload, value),
    error: () =>
      remote.throw().then(
        () => "no error",
        (error: unknown) => {
          if (!(error instanceof EntityError)) throw error;
          return verdict((error.args[0] as Box).payload, value);
        },
      ),
  };
  const found: Record<string, string> = {};
  for (const [place, run] of Object.entries(places).slice(value === ABSENT ? 1 : 0)) {
    try {
      found[place] = await run();
    } catch (error) {
      found[place] = `failed: ${String(error)}`;
    }
  }
  return [name, found] as const;
}

if (mode === "call") {
  const found = await Promise.all(rows.map(([name, value]) => outcomes(name, value)));
  console.log(JSON.stringify(Object.fromEntries(found)));
} else {
  const removed = mode === "old" ? kindOf : withoutPayload;
  await serve(
    mode === "old" ? OldProfile : NewProfile,
    mode === "old" ? OldDiary : NewDiary,
    ...rows.flatMap(([name, value]) => [kindOf(name, value), removed(`${name}Removed`, value)]),
  );
}
