// Generated releases: old code edits what new code has saved, and new code reads the result. The
// truth is the new code's plain state with the same edits. PARTI_SEED is a seed or a range A-B.

import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { entity, type PartiError, type Schema } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { captureLog, SEEDS } from "./support.js";

interface Item {
  name: string;
  n: number;
  plan: string;
  home: { city: string; zip?: string };
  note?: string;
}
interface State {
  list: Item[];
  byKey: Record<string, Item>;
  last: Item;
  credit?: number;
}
type Pick = (count: number) => number;

function schemaOf(isNew: boolean): Schema<State> {
  const added = (name: string) => (isNew ? { [name]: z.string().default("none") } : {});
  const item = z.object({
    name: z.string(),
    n: z.number(),
    plan: z.enum(isNew ? ["free", "pro", "team"] : ["free", "pro"]).catch("free"),
    home: z.object({ city: z.string(), ...added("zip") }),
    ...added("note"),
  });
  return z.object({
    list: z.array(item).default([]),
    byKey: z.record(z.string(), item).default({}),
    last: item.prefault(fresh(() => 0) as never),
    ...(isNew ? { credit: z.number().default(0) } : {}),
  }) as unknown as Schema<State>;
}

/** Returns an item as old code constructs it. Few values occur, so that many items look alike. */
function fresh(pick: Pick): Item {
  return { name: `n${pick(2)}`, n: pick(2), plan: "pro", home: { city: `c${pick(2)}` } };
}

const at = (s: State, pick: Pick): Item => s.list[pick(s.list.length)] ?? s.last;

const EDITS: ((s: State, pick: Pick) => unknown)[] = [
  (s, pick) => at(s, pick).n++,
  (s, pick) => (at(s, pick).plan = pick(2) ? "free" : "pro"),
  (s, pick) => (at(s, pick).home = fresh(pick).home),
  (s, pick) => (at(s, pick).home = { ...at(s, pick).home, city: "moved" }),
  (s, pick) => s.list.push(fresh(pick)) > 3 && s.list.shift(),
  (s, pick) => s.list.splice(pick(3), 1, fresh(pick)),
  (s, pick) => (s.list = s.list.filter(() => pick(3))),
  (s) => s.list.reverse(),
  (s, pick) => (s.last = fresh(pick)),
  (s, pick) => (s.last = s.list.pop() ?? fresh(pick)),
  (s, pick) => (s.byKey[`k${pick(3)}`] = s.list.shift() ?? fresh(pick)),
  (s, pick) => s.list.unshift(s.byKey.k0 ?? fresh(pick)) && delete s.byKey.k0,
  (s, pick) => ([s.byKey.k1, s.last] = [s.last, s.byKey.k1 ?? fresh(pick)]),
];

/** The indexes of the edits that construct no object, other than by a spread. */
const IN_PLACE = [0, 1, 3, 6, 7];

function picker(seed: number): Pick {
  let value = seed + 1;
  return (count) => ((value = (Math.imul(value, 1664525) + 1013904223) >>> 0) >>> 12) % count;
}

function release(state: Schema<State>, change: (c: { state: State }) => unknown, version = 1) {
  const turns = { run: (c: { state: State }) => void change(c) };
  const upgrade = (saved: object) => saved;
  return entity("Shop", {
    state,
    version,
    upgrade,
    turns,
    shared: { read: (c) => c.state as unknown },
  });
}

function waits(error: unknown): false {
  assert.equal((error as PartiError).reason, "OVERLOADED", String(error));
  return false;
}

test("after any edits of old code, new code reads each value with its own object", async (t) => {
  captureLog(t);
  const [older, newer] = [schemaOf(false), schemaOf(true)];
  const counts = { saved: 0, waited: 0 };
  for (const seed of SEEDS) {
    const pick = picker(seed);
    const item = (id: number): Item => {
      const home = { city: `c${pick(2)}`, zip: `zip ${id}` };
      return { ...fresh(pick), plan: pick(2) ? "team" : "free", home, note: `note ${id}` };
    };
    const byKey = { k0: item(4), k1: item(5) };
    const truth: State = { list: [1, 2, 3].map(item), byKey, last: item(6), credit: 7 };
    const New = release(newer, (c) => (c.state = structuredClone(truth)));
    const sandbox = new Sandbox(New);
    await sandbox.entity(New, "a").run();
    for (let turn = pick(3); turn >= 0; turn--) {
      let constructs = false as boolean;
      const edit = (state: State) => {
        const own = picker(1000 * seed + turn);
        for (let count = own(3); count >= 0; count--) {
          const index = own(EDITS.length);
          EDITS[index]?.(state, own);
          constructs ||= !IN_PLACE.includes(index);
        }
        // Last, because a copy cannot notice that the fallback itself is assigned to it.
        if (own(3) !== 0) return;
        state.list = state.list.map((each) => ({ ...each, n: each.n + 1 }));
        constructs = true;
      };
      const Old = release(older, (c) => {
        edit(c.state);
        if (seed % 2) c.state = { list: c.state.list, byKey: c.state.byKey, last: c.state.last };
      });
      sandbox.restart(Old);
      const saved = await sandbox
        .entity(Old, "a")
        .run()
        .then(() => true, waits);
      assert.ok(saved || constructs, `PARTI_SEED=${seed}: an edit in place has waited`);
      if (saved) edit(truth);
      counts[saved ? "saved" : "waited"]++;
    }
    if (seed % 3 === 0) {
      // A release that raises the version before the newer fields return.
      sandbox.restart(release(older, () => null, 2));
      await sandbox.entity(New, "a").run();
      delete truth.credit;
    }
    sandbox.restart(release(newer, () => null, seed % 3 ? 1 : 2));
    const expected = (newer as z.ZodType).parse(truth);
    assert.deepEqual(await sandbox.entity(New, "a").read(), expected, `PARTI_SEED=${seed}`);
  }
  assert.ok(SEEDS.length === 1 || (counts.saved > 100 && counts.waited > 100));
});

test("a turn that rebuilds an object waits, and one that copies it is saved", async (t) => {
  captureLog(t);
  const New = release(schemaOf(true), (c) => (c.state.last.note = "paid"));
  const Old = release(schemaOf(false), (c) => (c.state.last = fresh(() => 1)));
  const sandbox = new Sandbox(New);
  await sandbox.entity(New, "a").run();
  sandbox.restart(Old);
  const message = /replaces the object with state\.last\./;
  await assert.rejects(sandbox.entity(Old, "a").run(), { reason: "OVERLOADED", message });
  const Copying = release(schemaOf(false), ({ state }) => {
    state.last = { ...state.last, n: 5 };
    state.list.push(fresh(() => 1));
  });
  sandbox.restart(Copying);
  await sandbox.entity(Copying, "a").run();
  sandbox.restart(New);
  const { last } = (await sandbox.entity(New, "a").read()) as State;
  assert.deepEqual([last.n, last.note], [5, "paid"]);
});

/** Returns what is saved after one turn of a schema's code on a saved state. */
async function savedAfter<S extends object>(
  saved: object,
  state: Schema<S>,
  change: (state: S) => unknown,
  upgrade?: (saved: Record<string, unknown>) => object,
): Promise<unknown> {
  const raw = (version: number) =>
    entity("Shop", {
      state: {},
      version,
      turns: { run: (c) => void (c.state = saved) },
      shared: { read: (c) => c.state },
    });
  const sandbox = new Sandbox(raw(1));
  const shop = sandbox.entity(raw(1), "a");
  await shop.run();
  const turns = { run: (c: { state: object }) => void change(c.state as S) };
  sandbox.restart(
    entity("Shop", {
      state,
      turns,
      ...(upgrade && { version: 2, upgrade }),
    }),
  );
  await shop.run();
  sandbox.restart(raw(2));
  return shop.read();
}

test("an upgrade drops undeclared fields only from the objects that it changes", async (t) => {
  captureLog(t);
  const state = z.object({
    scope: z.union([z.object({ org: z.string() }), z.object({ team: z.string() })]).optional(),
    fee: z.object({ cents: z.number(), plan: z.literal("free").catch("free") }).optional(),
    tags: z.array(z.string()).default([]),
  });
  const saved = { scope: { org: "a", team: "b" }, fee: { euros: 1, plan: "team" }, tags: null };
  const upgrade = (old: Record<string, unknown>) => (
    Object.assign(old.fee as object, { cents: 100 }),
    old
  );
  const expected = { scope: saved.scope, fee: { cents: 100, plan: "team" }, tags: [] };
  assert.deepEqual(await savedAfter(saved, state, () => null, upgrade), expected);
});

test("a schema that sorts an array gives no item the fields of another", async (t) => {
  captureLog(t);
  const orders = z.array(z.object({ id: z.number() })).default([]);
  const state = z.object({ orders: orders.transform((all) => all.sort((a, b) => a.id - b.id)) });
  const saved = { orders: [{ id: 2, paid: true }, { id: 1 }] };
  assert.deepEqual(await savedAfter(saved, state, () => null), saved);
  await assert.rejects(
    savedAfter(saved, state, (s) => s.orders.pop()),
    /changes state\.orders/,
  );
});

test("an item behind a fallback survives a push, and any other change waits", async (t) => {
  captureLog(t);
  const state = z.object({ roles: z.array(z.enum(["guest", "owner"]).catch("guest")).default([]) });
  const saved = { roles: ["editor"] };
  assert.deepEqual(await savedAfter(saved, state, (s) => s.roles.push("owner")), {
    roles: ["editor", "owner"],
  });
  const prepended = savedAfter(saved, state, (s) => (s.roles = ["owner", ...s.roles]));
  await assert.rejects(prepended, { reason: "OVERLOADED", message: /changes state\.roles/ });
});

test("a call waits for code that declares each field of its arguments", async () => {
  const turns = { add: (_: unknown, lines: { name: string }[]) => lines };
  const Cart = entity("Cart", {
    state: {},
    turns,
    args: { add: [z.array(z.object({ name: z.string() }))] },
  });
  const line = { name: "tea", coupon: "half" };
  const cart = new Sandbox(Cart).entity(Cart, "a");
  assert.deepEqual(await cart.add([{ name: "tea" }]), [{ name: "tea" }]);
  await assert.rejects(cart.add([line]), {
    reason: "OVERLOADED",
    message: /args\[0\]\[\]\.coupon/,
  });
});

test("a reminder does not run without its renamed field", async () => {
  const Old = entity("Plan", {
    state: {},
    turns: {
      bill(c, order: { rebate: number }) {
        c.remind("bill", { afterMs: 1000, args: [order] });
      },
    },
  });
  const New = entity("Plan", {
    state: {},
    turns: { bill: (_, order: { discount: number }) => order.discount },
    args: { bill: [z.object({ discount: z.number().default(0) })] },
  });
  const sandbox = new Sandbox(Old);
  await sandbox.entity(Old, "a").bill({ rebate: 30 });
  sandbox.restart(New);
  await assert.rejects(sandbox.advance(1000), /bill: args\[0\]\.rebate/);
});

test("the error for a saved value that a refinement refuses names a remedy that works", async () => {
  let today = 1;
  const coupon = (until: z.ZodNumber) =>
    entity("Coupon", {
      state: z.object({ until: until.default(1) }),
      turns: { extend: (c) => ++c.state.until },
    });
  const Refined = coupon(z.number().refine((until) => until >= today));
  const sandbox = new Sandbox(Refined);
  await sandbox.entity(Refined, "a").extend();
  today = 5;
  await assert.rejects(sandbox.entity(Refined, "a").extend(), /state\.until.*refinement/);
  sandbox.restart(coupon(z.number()));
  assert.equal(await sandbox.entity(Refined, "a").extend(), 3);
});

test("a schema reads Go's null as an empty list or map, and as nothing else", async () => {
  const saved = { tags: null, rows: [{ byKey: null }], maybe: null, n: 1 as number | null };
  const Go = entity("Page", { state: saved, turns: { set: (c, n: 1 | null) => (c.state.n = n) } });
  const state = z.object({
    tags: z.array(z.string()).default([]),
    rows: z.array(z.object({ byKey: z.record(z.string(), z.number()) })).default([]),
    maybe: z.array(z.string()).nullable().default([]),
    n: z.number().default(0),
  });
  const Page = entity("Page", { state, shared: { read: (c) => c.state } });
  const sandbox = new Sandbox(Go);
  await Promise.all([sandbox.entity(Go, "a").set(1), sandbox.entity(Go, "b").set(null)]);
  sandbox.restart(Page);
  const expected = { tags: [], rows: [{ byKey: {} }], maybe: null, n: 1 };
  assert.deepEqual(await sandbox.entity(Page, "a").read(), expected);
  await assert.rejects(sandbox.entity(Page, "b").read(), /does not match its schema/);
});

test("deleteState deletes an entity whose default is computed", async () => {
  let made = 0;
  const Session = entity("Session", {
    state: z.object({ id: z.number().default(() => ++made) }),
    turns: { begin: (c) => c.state.id, end: (c) => c.deleteState() },
    shared: { id: (c) => c.state.id },
  });
  const session = new Sandbox(Session).entity(Session, "a");
  assert.equal(await session.begin(), await session.id());
  await session.end();
  assert.notEqual(await session.id(), await session.id());
});

test("callers pass the inputs of an argument's schema", async () => {
  const Room = entity("Room", {
    state: {},
    shared: {
      book: (_, from: Date, nights: number) => from.getUTCFullYear() + nights,
      async again(c): Promise<number> {
        return await c.call(Room, c.key).book("2028-01-01");
      },
    },
    args: { book: [z.string().transform((text) => new Date(text)), z.number().default(1)] },
  });
  const room = new Sandbox(Room).entity(Room, "a");
  assert.deepEqual([await room.book("2027-01-01", 2), await room.again()], [2029, 2029]);
  // @ts-expect-error: a Date is the schema's output
  await assert.rejects(room.book(new Date()), /instance of Date/);
});
