// The table's program in TypeScript: see ../python_app.py. The test writes table.mts.

import { inspect, isDeepStrictEqual } from "node:util";
import { call, entity, EntityError, log, type Log, remote, serve } from "parti";
import { ABSENT, rows } from "./table.mjs";

type Box = { payload: unknown };

const mode = process.argv[2];
const verdict = (got: unknown, want: unknown) =>
  isDeepStrictEqual(got, want) ? "equal" : `changed to ${inspect(got)}`.replace(/[^ -~]/g, "?");

function kindOf(name: string, value: unknown, version = 1) {
  const self = remote<{ receive(box: Box): null }>(name);
  return entity(name, {
    version,
    upgrade: (saved) => saved,
    state: { turns: 0, payload: null as unknown },
    turns: {
      put: (c) => void (c.state = { turns: 1, payload: value }),
      check: (c) => (c.state.turns++ ? verdict(c.state.payload, value) : "missing"),
      tell_itself: (c) => c.tell(self, c.key).receive({ payload: value }),
      remind_itself: (c) => c.remind("receive", { afterMs: 0, args: [{ payload: value }] }),
      receive: (c, box: Box) => (c.state.turns = verdict(box.payload, value) === "equal" ? 1 : 2),
      async *pour(c): AsyncGenerator<Box> {
        c.deleteState();
        yield { payload: value };
      },
    },
    shared: {
      arrived: (c) => c.state.turns,
      take: (_, box: Box) => verdict(box.payload, value),
      give: (): Box => ({ payload: value }),
      throw(): void {
        throw new EntityError("Carrier", { payload: value });
      },
    },
  });
}

function logged(name: string, value: unknown) {
  return entity(`${name}Logged`, {
    state: {},
    logs: { entries: log<Box>() },
    turns: {
      put: (c) => void c.logs.entries.append({ payload: value }),
      check: async (c) => verdict((await c.logs.entries.read(0))[0].payload, value),
    },
  });
}

/** Returns a kind whose default is the value, or one that reports why that is refused. */
function withDefault(name: string, value: unknown) {
  try {
    const state = { payload: value };
    return entity(`${name}Default`, { state, turns: { check: (c) => verdict(c.state.payload, value) } });
  } catch (error) {
    return entity(`${name}Default`, { state: {}, turns: { check: () => `failed: ${String(error)}` } });
  }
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
    terms: { days: 1, fee: 5 },
    card: { tier: 0 },
    items: [] as { id: number }[],
  },
  turns: {
    edit(c) {
      const { terms, card, items } = c.state;
      terms.days += 1;
      card.tier += 1;
      c.state = { terms, card, items: items.slice(1) };
      return [terms.days, terms.fee];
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
    async chunk() {
      const chunks = [];
      for await (const { payload } of remote.pour()) chunks.push(payload);
      return verdict(chunks, [value]);
    },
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
    ...rows.flatMap(([name, value]) => [logged(name, value), withDefault(name, value)]),
    ...rows.map(([name, value]) => kindOf(`${name}Raised`, value, mode === "old" ? 1 : 2)),
  );
}
