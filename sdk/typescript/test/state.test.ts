// The state of an entity across deployments, with plain defaults and with real schema libraries.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { z } from "zod";
import { entity, log as declareLog } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { captureLog, until } from "./support.js";

/** Returns a function that deploys code with a declared state, and runs one turn of it. */
function deployments() {
  let sandbox: Sandbox | undefined;
  return <State extends object>(
    state: Parameters<typeof entity<State, never, unknown, unknown, unknown>>[1]["state"],
    change: (c: { state: State }) => unknown = () => null,
  ): Promise<unknown> => {
    const Kind = entity("Shop", {
      state,
      turns: { run: (c) => void change(c) },
      shared: { read: (c) => c.state as unknown },
    });
    (sandbox ??= new Sandbox(Kind)).restart(Kind);
    const shop = sandbox.entity(Kind, "a");
    return shop.run().then(() => shop.read());
  };
}

test("old code that assigns a new state keeps newer fields", async (t) => {
  const [deploy, log] = [deployments(), captureLog(t)];
  await deploy({ visits: 0, credit: 0 }, (c) => (c.state.credit = 500));
  const state = await deploy({ visits: 0 }, (c) => (c.state = { visits: c.state.visits + 1 }));
  assert.deepEqual(state, { visits: 1, credit: 500 });
  await sleep(1100); // until the check for late writes has run
  assert.equal(log.length, 1);
});

test("a state that is too large names its largest field", async () => {
  const state = { visits: 0, text: "", tags: ["a"] };
  await assert.rejects(
    deployments()(state, (c) => (c.state.text = "x".repeat(1 << 20))),
    /the limit is 1048576: its largest field is "text", with 1048578 bytes/,
  );
});

test("a state of any size is refused without being read to its end", async () => {
  let reads = 0;
  const line = {
    get text() {
      return (reads++, "x".repeat(100));
    },
  };
  const state = { lines: [] as { text: string }[] };
  await assert.rejects(
    deployments()(state, (c) => (c.state.lines = Array<typeof line>(5_000_000).fill(line))),
    /state\.lines\[\d+\].* takes the state above 2097152 bytes, the limit is 1048576/,
  );
  assert.ok(reads < 50_000, `${reads} items were read`);
});

test("code that knows an undeclared field can remove it", async (t) => {
  captureLog(t);
  type Cart = { n: number; coupon?: string };
  const removals: ((c: { state: Cart }) => unknown)[] = [
    (c) => delete c.state.coupon,
    (c) => (c.state = { n: 0, coupon: undefined }),
    (c) => {
      const { coupon, ...rest } = c.state;
      c.state = rest;
      return coupon;
    },
  ];
  for (const remove of removals) {
    const deploy = deployments();
    await deploy<Cart>({ n: 0 }, (c) => (c.state.coupon = "ten"));
    assert.deepEqual(await deploy<Cart>({ n: 0 }, remove), { n: 0 });
  }
});

test("an optional field that is declared, and the keys of a map, belong to the code", async (t) => {
  const log = captureLog(t);
  for (const state of [{ coupon: undefined }, {}] as { coupon?: string }[]) {
    const deploy = deployments();
    await deploy(state, (c) => (c.state.coupon = "ten"));
    assert.deepEqual(await deploy(state, (c) => (c.state = {})), {});
  }
  assert.deepEqual(log, []);
});

test("a new nested field gets its default, with a warning that names it", async (t) => {
  const [deploy, log] = [deployments(), captureLog(t)];
  await deploy({ terms: { days: 1, late: { days: 1 } } }, (c) => (c.state.terms.days = 2));
  assert.deepEqual(await deploy({ terms: { days: 1, fee: 5, late: { days: 9, fees: [7] } } }), {
    terms: { days: 2, fee: 5, late: { days: 1, fees: [7] } },
  });
  assert.match(log.join(), /state\.terms\.fee is missing from the saved state, and gets its/);
});

test("a deleted entry of a map with initial entries stays deleted", async (t) => {
  const [deploy, log] = [deployments(), captureLog(t)];
  type Game = { scores: Record<string, number> };
  const [state, wider]: [Game, Game] = [
    { scores: { a: 0, b: 0 } },
    { scores: { a: 0, b: 0, c: 1 } },
  ];
  assert.deepEqual(await deploy(state, (c) => delete c.state.scores.a), { scores: { b: 0 } });
  assert.deepEqual(await deploy(state, (c) => (c.state = { ...c.state })), { scores: { b: 0 } });
  assert.deepEqual(await deploy<Game>({ scores: {} }), { scores: { b: 0 } });
  assert.deepEqual(await deploy(state), { scores: { b: 0 } });
  assert.deepEqual(log, []);
  assert.deepEqual(await deploy(wider), { scores: { b: 0, c: 1 } });
  assert.deepEqual(await deploy(wider, (c) => (c.state.scores = {})), { scores: {} });
  assert.deepEqual(await deploy(wider, (c) => (c.state.scores.a = 5)), { scores: { a: 5 } });
  const schema = z.object({ scores: z.record(z.string(), z.number()).default({ a: 0, b: 0 }) });
  assert.deepEqual(await deploy(schema), { scores: { a: 5 } });
  const reserved = deploy(state, (c) => Object.assign(c.state, { "~parti.removed": 1 }));
  await assert.rejects(reserved, /~parti\.removed is reserved/);
});

test("a deleted entry stays deleted through an upgrade", async () => {
  const state = { scores: { a: 0, b: 0 } as Record<string, number> };
  const Old = entity("Game", { state, turns: { quit: (c) => delete c.state.scores.a } });
  const New = entity("Game", {
    state,
    version: 2,
    upgrade: (saved) => ({ scores: saved.scores as typeof state.scores }),
    shared: { read: (c) => c.state },
  });
  const sandbox = new Sandbox(Old);
  await sandbox.entity(Old, "a").quit();
  sandbox.restart(New);
  assert.deepEqual(await sandbox.entity(New, "a").read(), { scores: { b: 0 } });
});

test("the variants of a union come back as they were written", async (t) => {
  const log = captureLog(t);
  type Phase = { kind: "idle"; since: number } | { kind: "busy"; job: string };
  const [deploy, state] = [deployments(), { phase: { kind: "idle", since: 0 } as Phase }];
  const phases: Phase[] = [{ kind: "busy", job: "x" }, state.phase];
  for (const phase of phases) {
    assert.deepEqual(await deploy(state, (c) => (c.state.phase = phase)), { phase });
  }
  assert.match(log.join(), /state\.phase\.since gets no default.*removal of state\.phase\.job/);
});

test("a renamed field is reported once, and kept", async (t) => {
  const [deploy, log] = [deployments(), captureLog(t)];
  await deploy({ bought: 0 }, (c) => (c.state.bought = 100));
  assert.deepEqual(await deploy({ points: 0 }), { bought: 100, points: 0 });
  assert.equal(log.length, 1);
  assert.match(log.join(), /Shop \(key "a".*state\.bought is saved, but this code does not read/);
});

test("a write after a forgotten await is reported", async (t) => {
  const log = captureLog(t);
  const Cart = entity("Cart", {
    state: { items: [] as string[] },
    turns: {
      direct: (c) => void sleep(1500).then(() => c.state.items.push("apple")),
      referenced: ({ state: { items } }) => void sleep(1).then(() => items.push("pear")),
      reading: (c) => void sleep(1).then(() => c.state.items.length),
    },
  });
  const cart = new Sandbox(Cart).entity(Cart, "a");
  await Promise.all([cart.reading(), cart.direct(), cart.referenced()]);
  await until(() => log.length >= 2);
  const methods = log.map((line) => /Cart\.(\w+) changed its state after its end/.exec(line)?.[1]);
  assert.deepEqual(methods.sort(), ["direct", "referenced"]);
});

const SCHEMAS = {
  zod: {
    number: z.number(),
    trimmed: z.object({ name: z.string().trim().default("") }),
    old: z.object({
      terms: z.object({ days: z.number() }).default({ days: 1 }),
      items: z.array(z.object({ n: z.number() })).default([]),
    }),
    new: z.object({
      terms: z.object({ days: z.number(), fee: z.number().default(5) }).prefault({ days: 1 }),
      items: z.array(z.object({ n: z.number(), note: z.string().default("none") })).default([]),
    }),
  },
  valibot: {
    number: v.number(),
    trimmed: v.object({ name: v.optional(v.pipe(v.string(), v.trim()), "") }),
    old: v.object({
      terms: v.optional(v.object({ days: v.number() }), { days: 1 }),
      items: v.optional(v.array(v.object({ n: v.number() })), []),
    }),
    new: v.object({
      terms: v.optional(v.object({ days: v.number(), fee: v.optional(v.number(), 5) }), {
        days: 1,
      }),
      items: v.optional(
        v.array(v.object({ n: v.number(), note: v.optional(v.string(), "none") })),
        [],
      ),
    }),
  },
};

for (const [library, schemas] of Object.entries(SCHEMAS)) {
  test(`${library}: new fields get their defaults at any depth`, async () => {
    const deploy = deployments();
    await deploy(schemas.old, (c) => c.state.items.push({ n: 1 }));
    const expected = { terms: { days: 1, fee: 5 }, items: [{ n: 1, note: "none" }] };
    assert.deepEqual(await deploy(schemas.new), expected);
  });

  test(`${library}: old code keeps newer fields at any depth, with their objects`, async (t) => {
    const [deploy, log] = [deployments(), captureLog(t)];
    const items = [1, 2].map((n) => ({ n, note: `note ${n}` }));
    await deploy(schemas.new, (c) => (c.state = { terms: { days: 1, fee: 500 }, items }));
    const state = await deploy(schemas.old, (c) => {
      c.state = { terms: { ...c.state.terms, days: 2 }, items: c.state.items.slice(1) };
    });
    assert.deepEqual(state, { terms: { days: 2, fee: 500 }, items: items.slice(1) });
    assert.match(log.join(), /state\.terms\.fee is saved.*state\.items\[\]\.note is saved/);
  });

  test(`${library}: a state that could not be read again is not saved`, async () => {
    const wrong = deployments()(schemas.old, (c) => c.state.items.push({ n: "1" as never }));
    await assert.rejects(wrong, /state\.items\[0\]\.n does not match its schema/);
    const changed = deployments()(schemas.trimmed, (c) => (c.state.name = " a "));
    await assert.rejects(changed, /state\.name would be read differently/);
  });

  test(`${library}: a wrong argument is refused by name`, async () => {
    const Till = entity("Till", {
      state: schemas.old,
      turns: {
        add: (c, n: number) => (c.state.terms.days += n),
        later: (c) => c.remind("add", { afterMs: 1, args: ["5"] }),
        // @ts-expect-error: the schema gives the state its type
        wrong: (c) => void (c.state.terms.days = "5"),
      },
      args: { add: [schemas.number] },
    });
    const till = new Sandbox(Till).entity(Till, "a");
    const refused = { reason: "INVALID_ARGUMENT", executed: "no", message: /Till\.add: args\[0\]/ };
    await assert.rejects(till.add("5" as never), refused);
    await assert.rejects(till.add(...([1, 2] as unknown as [1])), /has 2 items/);
    await assert.rejects(till.later(), /Till\.add: args\[0\]/);
    assert.equal(await till.add(5), 6);
  });
}

test("an upgrade under a schema drops the fields of the older version", async () => {
  const Old = entity("User", { state: { bought: 0 }, turns: { add: (c) => ++c.state.bought } });
  const New = entity("User", {
    state: z.object({ points: z.number().default(0) }),
    version: 2,
    upgrade: (saved) => ({ ...saved, points: Number(saved.bought) }),
    shared: { read: (c) => c.state },
  });
  const sandbox = new Sandbox(Old);
  await sandbox.entity(Old, "a").add();
  sandbox.restart(New);
  assert.deepEqual(await sandbox.entity(New, "a").read(), { points: 1 });
});

test("a schema that cannot work is refused", () => {
  const define = (state: object) => () => entity("A", { state });
  assert.throws(define(z.object({ n: z.number() })), /A's state\.n does not match/);
  assert.throws(define(z.object({ at: z.date().default(new Date()) })), /state\.at .* Date/);
  assert.throws(define(v.objectAsync({})), /asynchronous/);
  const turns = { add: (_: unknown, n: number) => n };
  assert.throws(() => entity("A", { state: {}, turns, args: { ad: [] } }), /ad, which is not/);
  // @ts-expect-error: the schema does not fit the parameter
  entity("A", { state: {}, turns, args: { add: [z.string()] } });
});

test("an upgrade cannot return the entries of a log, which a schema would drop", async () => {
  const Old = entity("Chat", { state: { said: ["a"] }, turns: { run: () => 0 } });
  const New = entity("Chat", {
    state: z.object({ n: z.number().default(0) }),
    logs: { lines: declareLog<string>() },
    version: 2,
    upgrade: (saved) => ({ n: 0, lines: saved.said }),
    turns: { run: () => 0 },
  });
  const sandbox = new Sandbox(Old);
  await sandbox.entity(Old, "a").run();
  sandbox.restart(New);
  await assert.rejects(sandbox.entity(New, "a").run(), /returns lines, which is a log/);
});

test("a refusal of an argument begins with the name of its method", async () => {
  const turns = { pay: (_: unknown, cents: number) => cents };
  const Till = entity("Till", { state: {}, turns, args: { pay: [z.number().positive()] } });
  await assert.rejects(new Sandbox(Till).entity(Till, "a").pay(-1), {
    message: /^Till\.pay: args\[0\] /,
  });
});

test("upgrade does not get an array that has become a log, and older code names both versions", async () => {
  const Old = entity("Ticket", {
    state: { status: "new", notes: [] as string[] },
    turns: { note: (c) => c.state.notes.push("hi") },
  });
  const New = entity("Ticket", {
    state: { seen: [] as string[] },
    logs: { notes: declareLog<string>() },
    version: 2,
    upgrade: (saved) => ({ seen: Object.keys(saved) }),
    turns: { look: (c) => [c.state.seen, c.logs.notes.end] },
  });
  const sandbox = new Sandbox(Old);
  await sandbox.entity(Old, "a").note();
  sandbox.restart(New);
  assert.deepEqual(await sandbox.entity(New, "a").look(), [["status"], 1]);
  sandbox.restart(Old);
  await assert.rejects(sandbox.entity(Old, "a").note(), /version 2.*version 1/);
});
