// What older code may replace after a rollback, and the tells that a turn may send.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { z } from "zod";
import { Dispatcher } from "../src/dispatcher.js";
import { entity, type Kind, resumable } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import * as notes from "./notes.js";
import { captureLog } from "./support.js";

type Fields = Record<string, unknown>;
interface State {
  recent: Fields[];
  byKey: Record<string, Fields>;
  latest: Fields;
}
type Change = (state: State) => unknown;

/** Returns a release whose turn applies a change, and counts its runs. */
function release(state: object, change: Change, runs = { count: 0 }) {
  const run = (c: { state: unknown }) => void (runs.count++, change(c.state as State));
  return entity("Sensor", {
    state,
    turns: { run, later: (c) => c.remind("run", { afterMs: 1 }) },
    shared: { read: (c) => c.state as unknown },
  });
}

/** Runs a change in each release, the last one three times with one id. Returns if that waits. */
async function waits(...releases: [state: object, change: Change][]): Promise<boolean> {
  const runs = { count: 0 };
  const kinds = releases.map(([state, change]) => release(state, change, runs));
  const sandbox = new Sandbox(...kinds.slice(0, 1));
  let waited = false;
  for (const [n, kind] of [...kinds, ...kinds.slice(-1), ...kinds.slice(-1)].entries()) {
    if (n < kinds.length) sandbox.restart(kind);
    const handle = sandbox.entity(kind, "a", `${Math.min(n, kinds.length - 1)}`);
    const before = await sandbox.entity(kind, "a").read();
    await handle.run().catch(async (error: unknown) => {
      assert.equal((error as { reason: string }).reason, "OVERLOADED", String(error));
      assert.deepEqual(await sandbox.entity(kind, "a").read(), before);
      waited = true;
    });
  }
  assert.equal(runs.count, kinds.length);
  return waited;
}

function schemaWith(added: z.ZodRawShape) {
  const reading = z.object({ n: z.number(), ...added });
  return z.object({
    recent: z.array(reading).default([]),
    byKey: z.record(z.string(), reading).default({}),
    latest: reading.nullable().default(null),
  });
}

const filled = (fields: Fields) => (state: State) =>
  Object.assign(state, {
    recent: [1, 2].map((n) => ({ n, ...fields })),
    byKey: { "a.b": { n: 1, ...fields } },
    latest: { n: 1, ...fields },
  });

const REPLACEMENTS: Change[] = [
  (s) => (s.recent = [...s.recent.slice(1), { n: 7 }]),
  (s) => (s.byKey["a.b"] = { n: 7 }),
  (s) => (s.latest = { n: 7 }),
];

const SAVED: [name: string, schema: z.ZodType, value: unknown, waits: boolean][] = [
  ["an empty default", z.string().default(""), "", false],
  ["another default", z.string().default("mail"), "mail", false],
  ["a default object", z.object({ a: z.number() }).default({ a: 1 }), { a: 1 }, false],
  ["a set text", z.string().default(""), "x", true],
  ["false, which is not the default", z.boolean().default(true), false, true],
  ["an optional field", z.string().optional(), "", true],
  ["a computed default", z.string().default(() => randomUUID()), "x", true],
];

for (const [name, added, value, expected] of SAVED) {
  test(`with a schema, replacing an object with ${name} waits: ${expected}`, async (t) => {
    captureLog(t);
    for (const change of REPLACEMENTS) {
      const newer = schemaWith({ added });
      assert.equal(
        await waits([newer, filled({ added: value })], [schemaWith({}), change]),
        expected,
      );
    }
  });
}

test("a value is no default if two releases disagree about it", async (t) => {
  captureLog(t);
  const withDefault = (value: string) => schemaWith({ added: z.string().default(value) });
  const waited = await waits(
    [withDefault("mail"), filled({ added: "sms" })],
    [withDefault("sms"), () => null],
    [schemaWith({}), (s) => (s.latest = { n: 7 })],
  );
  assert.ok(waited);
});

const assign: Change = (s) => (s.latest = { n: 7 });
const PLAIN: [name: string, declared: Fields, saved: Fields, change: Change, waits: boolean][] = [
  ["replaces a set field", { floor: 0 }, { floor: 4 }, assign, true],
  ["replaces an optional field", { floor: undefined }, { floor: 0 }, assign, true],
  ["replaces a default", { floor: 1 }, { floor: 1 }, assign, false],
  ["replaces a field that no release declares", {}, { floor: 4 }, assign, false],
  ["spreads", { floor: 0 }, { floor: 4 }, (s) => (s.latest = { ...s.latest, n: 7 }), false],
  ["deletes a key", { floor: 0 }, { floor: 4 }, (s) => delete s.latest.floor, false],
  ["moves", { floor: 0 }, { floor: 4 }, (s) => (s.recent.push(s.latest), assign(s)), false],
];

for (const [name, declared, saved, change, expected] of PLAIN) {
  test(`without a schema, a turn that ${name} waits: ${expected}`, async (t) => {
    captureLog(t);
    const newer = { recent: [], latest: { n: 0, ...declared } };
    const save: Change = (s) => Object.assign(s.latest, saved);
    assert.equal(await waits([newer, save], [{ recent: [], latest: { n: 0 } }, change]), expected);
  });
}

interface Item {
  id: string;
  n: number;
  note?: string;
  at?: { x: number; note?: string };
}
interface Cart {
  list: Item[];
  byId: Record<string, Item>;
  last: Item | null;
}
type Edit = (c: { state: Cart }) => unknown;
const CART: Cart = { list: [], byId: {}, last: null };

const writeNotes: Edit = ({ state }) => {
  const item = (id: string) => ({ id, n: 1, note: id, at: { x: 1, note: id } });
  Object.assign(state, { list: ["a", "b"].map(item), byId: { a: item("a") }, last: item("c") });
};
const throughHelper: Edit = (c) => writeNotes(c);
/** Only data names the field, as if a caller had sent it. */
const GIVEN = { state: structuredClone(CART) };
writeNotes(GIVEN);
const unspelled: Edit = (c) => Object.assign(c.state, structuredClone(GIVEN.state));

/** Returns whether an edit waits after another release has run. */
async function editWaits(newer: Kind, edit: Edit): Promise<boolean> {
  const sandbox = new Sandbox(newer);
  await sandbox.entity(newer as Kind<{ run(): null }>, "a").run();
  const Old = entity("Cart", { state: CART, turns: { edit }, shared: { read: (c) => c.state } });
  sandbox.restart(Old);
  const cart = sandbox.entity(Old, "a");
  const before = await cart.read();
  return cart.edit().then(
    () => false,
    async (error: unknown) => {
      assert.match(String(error), /replaces the object with state\.[\w.*]+\.note/);
      assert.deepEqual(await cart.read(), before);
      return true;
    },
  );
}

const rebuild: Edit = ({ state: s }) => (s.list = s.list.map(({ id, n, at }) => ({ id, n, at })));
const ITEMS: [name: string, edit: Edit, waits: boolean][] = [
  ["rebuilds the items of an array", rebuild, true],
  ["rebuilds one item", ({ state: s }) => (s.list[1] = { id: "b", n: 2, at: { x: 1 } }), true],
  [
    "replaces a dictionary's value",
    (c) => (c.state.byId.a = { id: "a", n: 2, at: undefined }),
    true,
  ],
  ["replaces an object inside an item", (c) => c.state.list.map((i) => (i.at = { x: 2 })), true],
  ["replaces an object for null", (c) => (c.state.last = { id: "c", n: 2, at: undefined }), true],
  ["edits", (c) => c.state.list.map((item) => item.n++), false],
  ["spreads", ({ state: s }) => (s.list = s.list.map((item) => ({ ...item, n: 2 }))), false],
  [
    "filters and spreads",
    ({ state: s }) => (s.list = s.list.slice(1).map((i) => ({ ...i }))),
    false,
  ],
  ["clones", (c) => (c.state = structuredClone(c.state)), false],
  ["adds", (c) => c.state.list.unshift({ id: "d", n: 1 }), false],
  ["deletes", (c) => (c.state.list.pop(), (c.state.byId = {})), false],
  ["moves", ({ state: s }) => s.list.push(...Object.values(s.byId), { id: "d", n: 1 }), false],
  [
    "names the field",
    (c) => (c.state.last = { id: "c", n: 2, at: { x: 1 }, note: undefined }),
    false,
  ],
];

for (const [name, edit, expected] of ITEMS) {
  test(`without a schema, older code that ${name} waits: ${expected}`, async () => {
    for (const run of [writeNotes, throughHelper]) {
      assert.equal(
        await editWaits(entity("Cart", { state: CART, turns: { run } }), edit),
        expected,
      );
    }
    const silent = entity("Cart", { state: CART, turns: { run: unspelled } });
    assert.equal(await editWaits(silent, edit), false); // an optional field of both releases
  });
}

test("a release declares the field of an item in each way to spell it", async () => {
  const spellings: ((c: unknown, x: Item & Record<string, unknown>) => unknown)[] = [
    (_, x) => x.note?.length,
    (_, { note }) => note,
    (_, { note = "" }) => note,
    (_, x) => x["note"],
    resumable(async function* (_, x) {
      yield await Promise.resolve(x.note);
    }),
  ];
  for (const other of spellings) {
    const newer = entity("Cart", { state: CART, turns: { run: unspelled, other } });
    assert.ok(await editWaits(newer, rebuild), String(other));
  }
  const turns = { run: unspelled, add: (_: unknown, x: unknown) => x };
  const args = { add: [z.object({ note: z.string() })] as [z.ZodType] };
  assert.ok(await editWaits(entity("Cart", { state: CART, turns, args }), rebuild));
});

const declaring = (other: (c: unknown, x: Item) => unknown) =>
  entity("Cart", { state: CART, turns: { run: unspelled, other } });

test("a release declares what its helpers spell, however it reaches them", async () => {
  const { noteOf, Reader, reader, NOTED } = notes;
  const exported = Object.defineProperty({}, "noteOf", { get: () => noteOf }) as typeof notes;
  const again = (x: Item, depth: number): unknown => (depth ? again(x, depth - 1) : noteOf(x));
  const kinds = [
    declaring((_, x) => notes.noteOf(x)),
    declaring((_, x) => exported.noteOf(x)),
    declaring((_, x) => again(x, 2)),
    declaring((_, x) => new Reader().read(x)),
    declaring((_, x) => reader.read(x)),
    declaring((_, x) => NOTED.parse(x)),
    declaring((_, x) => below(x)),
  ];
  const below = (x: Item) => x.note;
  for (const [index, kind] of kinds.entries())
    assert.ok(await editWaits(kind, rebuild), `${index}`);
});

test("a release declares neither unused functions, nor packages, nor data", async () => {
  const secrets = { token1: "alice" };
  const kind = declaring((_, x) => [notes.idOf(x), z.config(), secrets]);
  await new Sandbox(kind).entity(kind, "a").run();
  const names = kind.code?.shape.places.get("**")?.keys();
  assert.deepEqual([...(names ?? [])], ["id", "state"]);
});

test("code replaces a field that its own helper names, in each release", async () => {
  const strip: Edit = (c) => (c.state.list.map(notes.noteOf), rebuild(c));
  for (const run of [writeNotes, throughHelper, unspelled]) {
    assert.equal(await editWaits(entity("Cart", { state: CART, turns: { run } }), strip), false);
  }
});

test("a release declares what any number of helpers spell", async () => {
  const chain = (left: number): (() => unknown) => {
    const next = left ? chain(left - 1) : notes.noteOf;
    return () => next;
  };
  const wide = withFields(2500, "f");
  assert.ok(await editWaits(declaring(chain(600)), rebuild));
  assert.ok(
    await editWaits(
      declaring((_, x) => [wide, notes.noteOf(x)]),
      rebuild,
    ),
  );
});

test("names that the host would refuse end the start", async () => {
  const wide = withFields(1100, "f".repeat(1000));
  const unused = () => assert.fail();
  const { manifest } = new Dispatcher([declaring(() => wide)], unused, unused);
  await assert.rejects(manifest, /exceed 1048576 bytes: keep libraries out of the bundle/);
});

function withFields(count: number, prefix: string): z.ZodType {
  const fields = Array.from({ length: count }, (_, n) => [`${prefix}${n}`, z.null()] as const);
  return z.object(Object.fromEntries(fields));
}

test("a newer release's schema tells older code without one whether a field is set", async () => {
  for (const note of ["", "x"]) {
    const item = z.object({ id: z.string(), n: z.number(), note: z.string().default("") });
    const state = z.object({ list: z.array(item).default([]) });
    const New = entity("Cart", {
      state,
      turns: { run: (c) => c.state.list.push({ id: "a", n: 1, note }) },
    });
    assert.equal(await editWaits(New, rebuild), note !== "");
  }
});

test("code replaces its own optional field", async (t) => {
  captureLog(t);
  const state = { latest: { n: 0, floor: undefined } };
  assert.equal(await waits([state, (s) => (s.latest.floor = 4)], [state, assign]), false);
});

test("a reminder that waits for newer code runs once in each release", async (t) => {
  captureLog(t);
  const runs = { count: 0 };
  const New = release({ latest: { n: 0, floor: 0 } }, (s) => (s.latest.floor = 4), runs);
  const Old = release({ latest: { n: 0 } }, assign, runs);
  const sandbox = new Sandbox(New);
  await sandbox.entity(New, "a").run();
  sandbox.restart(Old);
  await sandbox.entity(Old, "a").later();
  await assert.rejects(sandbox.advance(60_000), /state\.latest\.floor/);
  assert.equal(runs.count, 2);
  sandbox.restart(New);
  await sandbox.advance(3_600_000);
  assert.equal(runs.count, 3);
});

function ledger(schema: z.ZodType, booked: unknown[]) {
  const Ledger = entity("Ledger", {
    state: {},
    turns: {
      book: (_c, payment: unknown) => void booked.push(payment),
      pay(c, payment: unknown, isTell: boolean): void {
        if (isTell) c.tell(Receiver, "b").book(payment);
        else c.remind("book", { afterMs: 1, args: [payment] });
      },
    },
    args: { book: [schema] },
  });
  return Ledger;
}

const Receiver = entity("Ledger", {
  state: {},
  turns: { book: (_c, payment: unknown) => payment },
});
const payment = z.object({ cents: z.number() });
const SENT: [name: string, schema: z.ZodType, value: unknown, cause?: RegExp][] = [
  ["declared keys", payment, { cents: 5 }],
  ["a loose object", payment.loose(), { cents: 5, card: "visa" }],
  ["an undefined key", payment, { cents: 5, card: undefined }],
  ["one key too many", payment, { cents: 5, card: "visa" }, /args\[0\]\.card/],
  ["a nested key too many", z.array(payment), [{ cents: 5, card: "" }], /args\[0\]\[\]\.card/],
];

for (const [name, schema, value, cause] of SENT) {
  test(`a tell or reminder with ${name} ${cause ? "fails its sender" : "runs"}`, async () => {
    for (const isTell of [true, false]) {
      const booked: unknown[] = [];
      const Ledger = ledger(schema, booked);
      const sandbox = new Sandbox(Ledger);
      const paying = sandbox.entity(Ledger, "a").pay(value, isTell);
      await (cause ? assert.rejects(paying, { reason: "HANDLER_FAILED", message: cause }) : paying);
      await sandbox.advance(1000);
      assert.equal(booked.length, cause ? 0 : 1);
    }
  });
}

test("a tell from newer code waits at older code", async () => {
  const booked: unknown[] = [];
  const New = ledger(payment.extend({ card: z.string() }), booked);
  const sandbox = new Sandbox(New);
  await sandbox.entity(New, "a").pay({ cents: 5, card: "visa" }, true);
  sandbox.restart(ledger(payment, booked));
  await assert.rejects(sandbox.advance(), { reason: "OVERLOADED" });
  sandbox.restart(New);
  await sandbox.advance(1000);
  assert.deepEqual(booked, [{ cents: 5, card: "visa" }]);
});
