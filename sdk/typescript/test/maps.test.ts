// Maps in a sandbox: a seeded comparison with a Map, and their rules and limits.

import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { entity, EntityError, type EntityMap, log, map, type PageOptions } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { captureLog, randomBelow, SEEDS } from "./support.js";

// The last two of these have another order in UTF-16.
const PREFIXES = ["\x01", "1", "__proto__", "é", "\ue000", "\u{10ffff}"];
const KEYS = PREFIXES.flatMap((prefix) => ["", "1", "\u{10ffff}"].map((rest) => prefix + rest));

type Model = Map<string, number[]>;
type Below = (limit: number) => number;

const compare = (a: string, b: string) => Buffer.compare(Buffer.from(a), Buffer.from(b));
const pick = (below: Below, items: string[]) => String(items[below(items.length)]);

async function compareReads(below: Below, real: EntityMap<number[]>, model: Model): Promise<void> {
  const maybe = (items: string[]) => (below(4) ? undefined : pick(below, items));
  const range = { prefix: maybe(PREFIXES), after: maybe(KEYS), before: maybe(KEYS) };
  const { prefix = "", after = "", before } = range;
  const [limit, keys] = [1 + below(8), [1, 2, 3].map(() => pick(below, KEYS))];
  const page = [...model]
    .filter(([key]) => key.startsWith(prefix) && compare(key, after) > 0)
    .filter(([key]) => before === undefined || compare(key, before) < 0)
    .sort(([a], [b]) => compare(a, b));
  const checks = [
    async () => assert.deepEqual([...(await real.page({ ...range, limit }))], page.slice(0, limit)),
    async () => assert.equal(await real.count(), model.size),
    async () => {
      const expected = new Map([...model].filter(([key]) => keys.includes(key)));
      assert.deepEqual(await real.getMany(keys), expected);
    },
  ];
  await Promise.all(checks.filter(() => below(2)).map((check) => check()));
}

/** Returns a kind whose turn applies random steps to its map and to a copy of the model. */
function twin(version: number, below: Below, current: { model: Model }, gate: Promise<unknown>[]) {
  const upgrade = (saved: unknown) => (saved as number[]).map((n) => -n);
  return entity("Twin", {
    state: {},
    version,
    maps: { big: map<number[]>({ upgrade }) },
    turns: {
      async run(c, n: number) {
        const [{ big }, model] = [c.maps, structuredClone(current.model)];
        for (let steps = 1 + below(7); steps > 0; steps--) {
          const [key, dice] = [pick(below, KEYS), below(100)];
          if (dice < 35) [big, model].forEach((each) => each.set(key, [n]));
          else if (dice < 50) [big, model].forEach((each) => each.delete(key));
          else if (dice < 65) [await big.get(key), model.get(key)].forEach((x) => x?.push(n));
          else if (dice < 67) [big, model].forEach((each) => each.clear());
          else if (dice < 69) {
            c[dice % 2 ? "deleteState" : "eraseEntity"]();
            model.clear();
          } else if (dice < 72) throw new EntityError("Undone");
          else await compareReads(below, big, model);
        }
        current.model = model;
      },
    },
    shared: {
      async read(c) {
        const { model } = current;
        await gate[0];
        await compareReads(below, c.maps.big as EntityMap<number[]>, model);
      },
    },
  });
}

test("a map equals a Map through failing turns, shared reads and releases", async () => {
  for (const seed of SEEDS) {
    const [below, gate] = [randomBelow(7919 * (seed + 1)), [] as Promise<unknown>[]];
    const current = {
      model: new Map(KEYS.filter(() => seed % 2 && below(2)).map((x) => [x, [1]])),
    };
    const state = { big: Object.fromEntries(current.model) };
    const Dictionary = entity("Twin", { state, turns: { save: () => null } });
    const sandbox = new Sandbox(Dictionary);
    await sandbox.entity(Dictionary, "a").save();
    try {
      for (const version of [1, 2]) {
        const Twin = twin(version, below, current, gate);
        const handle = (sandbox.restart(Twin), sandbox.entity(Twin, "a"));
        for (let n = 2; n < 10; n++) {
          const turn = Promise.withResolvers();
          gate[0] = turn.promise;
          const reading = handle.read(); // it begins before the turn, and reads after it
          await handle
            .run(n)
            .catch((error: unknown) => assert.ok(error instanceof EntityError, error as Error));
          turn.resolve(null);
          await reading;
        }
        current.model = new Map([...current.model].map(([key, x]) => [key, x.map((n) => -n)]));
      }
    } catch (cause) {
      throw new Error(`PARTI_SEED=${seed}`, { cause });
    }
  }
});

interface Item {
  n: number;
  note?: string;
}
interface Context {
  state: { last: Item | null };
  maps: { items: EntityMap<Item> };
}
type Method = (c: Context) => unknown;

function box(run: Method, state: object = { last: null }) {
  const method = run as (c: unknown) => unknown;
  return entity("Box", {
    state,
    maps: { items: map<Item>() },
    turns: { run: method },
    shared: { read: method, all: async (c) => [...(await c.maps.items.page())] },
  });
}

/** Returns a handle of `run` after an earlier release has saved two entries. */
async function filled(run: Method, state?: object) {
  const New = box((c) => ["a", "b"].forEach((key) => c.maps.items.set(key, { n: 1, note: key })));
  const [sandbox, Old] = [new Sandbox(New), box(run, state)];
  await sandbox.entity(New, "k").run();
  sandbox.restart(Old);
  return sandbox.entity(Old, "k", "one id");
}

const fill = ({ maps }: Context, count: number, note = "") => {
  for (let n = 0; n < count; n++) maps.items.set(`k${n}`, { n, note });
};
const pageOf = (options: PageOptions) => (c: Context) => c.maps.items.page(options);
const WRONG: [name: string, run: Method, cause: RegExp][] = [
  ["an empty key", (c) => c.maps.items.get(""), /1 to 512 bytes/],
  ["a long key", (c) => c.maps.items.delete("é".repeat(257)), /1 to 512 bytes/],
  ["a key with NUL", pageOf({ after: "a\0" }), /without NUL/],
  ["a number as a key", (c) => c.maps.items.set(1 as never, { n: 1 }), /must be text/],
  ["one string as keys", (c) => c.maps.items.getMany("ab"), /use get/],
  ["a large page", pageOf({ limit: 1001 }), /1 to 1000, not 1001/],
  ["an empty page", pageOf({ limit: 0 }), /1 to 1000, not 0/],
  ["undefined", (c) => c.maps.items.set("a", undefined as never), /items\["a"\] cannot be undef/],
  ["a date", (c) => c.maps.items.set("a", { n: new Date() as never }), /items\["a"\]\.n .* Date/],
  ["a large value", (c) => fill(c, 1, "x".repeat(128 << 10)), /"k0"\] has \d+ bytes.* 131072/],
  ["too many keys", (c) => fill(c, 65_537), /this call uses exceed 16777216/],
  ["too many bytes", (c) => fill(c, 170, "x".repeat(100_000)), /entries of a turn exceed/],
  ["a read without await", (c) => Boolean(c.maps.items.get("none")), /items without await/],
  ["a field of its name", (c) => Object.assign(c.state, { items: 1 }), /name of a map/],
];

for (const [name, run, cause] of WRONG) {
  test(`a turn with ${name} fails, and changes nothing`, async () => {
    const handle = await filled(run);
    const before = await handle.all();
    await assert.rejects(handle.run(), { reason: "HANDLER_FAILED", message: cause });
    assert.deepEqual(await handle.all(), before);
  });
}

test("a read without await is not answered as a duplicate, but a running one may be left", async () => {
  const reject = (isKnown: unknown) => {
    if (isKnown) throw new EntityError("Duplicate");
  };
  const forgets = await filled((c) => reject(c.maps.items.get("none")));
  await assert.rejects(forgets.run(), { reason: "HANDLER_FAILED", message: /items without await/ });
  const races = await filled((c) =>
    Promise.all([Promise.resolve(true).then(reject), c.maps.items.get("none")]),
  );
  await assert.rejects(races.run(), EntityError);
});

const got = async (c: Context, key: string) => (await c.maps.items.get(key)) ?? { n: 0 };

test("a shared method cannot change a map", async () => {
  const editing = await filled(async (c) => (await got(c, "a")).n++);
  await assert.rejects(editing.read(), /shared and changed a value of a map/);
  await assert.rejects((await filled((c) => c.maps.items.clear())).read(), /only a running turn/);
});

const OLDER: [name: string, run: Method, notes: string | undefined][] = [
  ["edits", async (c) => (await got(c, "a")).n++, "a,b"],
  ["spreads", async (c) => c.maps.items.set("a", { ...(await got(c, "a")), n: 2 }), "a,b"],
  ["adds", (c) => c.maps.items.set("c", { n: 2 }), "a,b,"],
  [
    "deletes unread",
    (c) => {
      c.maps.items.delete("a");
      c.maps.items.set("c", { n: 2 });
    },
    "b,",
  ],
  ["rebuilds", async (c) => c.maps.items.set("a", { n: (await got(c, "a")).n }), undefined],
  ["replaces unread", (c) => c.maps.items.set("a", { n: 2 }), undefined],
  [
    "moves a value to the state",
    async (c) => {
      c.state.last = await got(c, "a");
      c.maps.items.set("a", { n: 2 });
    },
    ",b",
  ],
];

for (const [name, run, notes] of OLDER) {
  test(`older code that ${name} ${notes ? "keeps newer fields" : "waits"}`, async (t) => {
    captureLog(t);
    const schema = z.object({ last: z.looseObject({}).nullable().default(null) });
    for (const state of [undefined, schema]) {
      const handle = await filled(run, state);
      await (notes ? handle.run() : assert.rejects(handle.run(), { reason: "OVERLOADED" }));
      const saved = (await handle.all()).map(([, item]) => item.note);
      assert.equal(saved.join(), notes ?? "a,b");
    }
  });
}

test("code without a map waits once an entity has had entries", async () => {
  const With = box((c) => c.maps.items.set("a", { n: 1 }));
  const sandbox = new Sandbox(With);
  await sandbox.entity(With, "k").run();
  const run = (definition: object, key = "k") => {
    const Other = entity("Box", { state: {}, ...definition, turns: { run: () => 1 } });
    return (sandbox.restart(Other), sandbox.entity(Other, key).run());
  };
  assert.equal(await run({}, "other"), 1);
  await assert.rejects(run({}), { reason: "OVERLOADED", message: /the map Box\.items/ });
  await assert.rejects(run({ logs: { items: log() } }), /is now a log/);
  assert.equal(await run({ version: 2 }), 1);
});

test("a map needs a name of its own", () => {
  const define = (more: object) => () => entity("A", { state: { n: {} }, ...more });
  assert.throws(define({ maps: { n: map() } }), /n is both a map and a field/);
  assert.throws(define({ maps: { a: map() }, logs: { a: log() } }), /a is both a map and a log/);
  assert.throws(define({ maps: { a: log() } }), /declared with map\(\)/);
  assert.throws(define({ maps: { "a.b": map() } }), /rename a\.b/);
});

test("an object that was in a schema's state does not pass for the copy of a value", async () => {
  const state = z.object({ last: z.looseObject({}).default({ n: 1, note: "a" }) });
  const handle = await filled((c) => c.maps.items.set("a", { n: 2 }), state);
  await assert.rejects(handle.run(), { reason: "OVERLOADED" });
});
