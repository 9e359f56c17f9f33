// These tests run in a sandbox, or against the cluster at PARTI_TEST_URL that serves app.ts.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type EntityError, type PartiError, remote } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { LOSSY, Probe } from "./kinds.js";
import { collect } from "./support.js";

const url = process.env.PARTI_TEST_URL;
const caller = url ? new Client(url) : new Sandbox(Probe);
const failed = (message: RegExp) => ({ reason: "HANDLER_FAILED", executed: "yes", message });

function fresh() {
  const key = randomUUID();
  return { key, probe: caller.entity(Probe, key) };
}

/** Waits until reminders and tells have brought the count of an entity to `count`. */
async function reaches(key: string, count: number): Promise<void> {
  if (caller instanceof Sandbox) await caller.advance();
  const read = async () => (await caller.entity(Probe, key).read()).count;
  for (let tries = url ? 1000 : 0; tries && (await read()) < count; tries--) await sleep(30);
  assert.equal(await read(), count);
}

test("turns of one entity run one at a time", async () => {
  const { probe } = fresh();
  const counts = await Promise.all(Array.from({ length: 20 }, () => probe.slowlyAdd()));
  assert.equal(new Set(counts).size, 20);
});

test("plain data comes back unchanged", async () => {
  const { probe } = fresh();
  const value = JSON.parse(
    '{"__proto__":[0.1,-9007199254740991,"é\\u0000\\n🍎",null,{}]}',
  ) as object;
  assert.deepEqual(await probe.keep(value), value);
  assert.deepEqual((await probe.read()).kept, value);
});

test("numbers at the edges come back unchanged, wherever they go", async () => {
  const { key, probe } = fresh();
  const edges = [2 ** 53, -(2 ** 62), 1e20, 1e21, Number.MAX_VALUE, Number.MIN_VALUE, 0.1 + 0.2];
  const value = { edges, text: '"12345678901234567890 1e999', empty: [[], {}, null, ""] };
  assert.deepEqual([await probe.keep(value), (await probe.read()).kept], [value, value]);
  const raised = await probe.raise(value).catch((error: unknown) => error as EntityError);
  assert.deepEqual([raised.code, raised.args], ["Raised", [value]]);
  await probe.pass(key, 2 ** 60);
  await reaches(key, 2 ** 60);
});

test("a result of undefined stays apart from null, except through a remote kind", async () => {
  const { key, probe } = fresh();
  assert.deepEqual([await probe.find([]), await probe.find([null])], [undefined, null]);
  const once = caller.entity(Probe, key, "id");
  assert.deepEqual(await Promise.all([once.erase(), once.erase()]), [undefined, undefined]);
  const ticks = probe.firstTick();
  assert.deepEqual(await ticks.next(), { done: false, value: undefined });
  await ticks.return();
  assert.equal(await caller.entity(remote<{ erase(): null }>("Probe"), key, "id").erase(), null);
  assert.deepEqual(await probe.findAll(), [null]);
});

test("an id runs once, and only with its arguments", async () => {
  const once = caller.entity(Probe, fresh().key, "an id/é");
  assert.deepEqual([await once.add(2), await once.add(2)], [2, 2]);
  await assert.rejects(once.add(3), { reason: "CONFLICT", executed: "no", callId: "an id/é" });
});

test("a turn that throws saves nothing", async () => {
  const { key, probe } = fresh();
  await assert.rejects(probe.fail(true), { code: "Refused", args: [key, { n: 1 }] });
  await assert.rejects(probe.fail(false), failed(/broken/));
  await probe.pass(key, 1);
  await reaches(key, 1);
});

test("an entity is erased with its reminders and tells", async () => {
  const { key, probe } = fresh();
  await probe.add(100);
  await probe.plan("add", { everyMs: 20, args: [100], name: "often" });
  await probe.forget();
  if (caller instanceof Sandbox) await caller.advance(1000);
  await reaches(`${key} other`, 1);
  await reaches(key, 7);
});

test("an unknown method is not executed", async () => {
  const missing = caller.entity(remote<{ nothing(): void }>("Probe"), "a").nothing();
  await assert.rejects(missing, { reason: "NOT_FOUND", executed: "no" });
});

test("each lossy value is refused by name, wherever it goes", async () => {
  const { probe } = fresh();
  for (const [name, [make, words]] of Object.entries(LOSSY)) {
    const places = ["state", "result", "tell", "reminder", "error"];
    await Promise.all(
      places.map((place) => assert.rejects(probe.lose(name, place), failed(words))),
    );
    await assert.rejects(probe.keep({ deep: [make()] }), { name: "TypeError", message: words });
  }
  await assert.rejects(probe.keep(undefined), failed(/state\.kept is undefined/));
  assert.equal((await probe.read()).count, 0);
});

test("a value may be nested as deep as the limit and no deeper", async () => {
  const { probe } = fresh();
  const nested = (levels: number): unknown => (levels ? [nested(levels - 1)] : 1);
  assert.deepEqual(await probe.keep(nested(199)), nested(199)); // the state is a level too
  await assert.rejects(probe.keep(nested(200)), /200 levels/);
});

test("reminders are set, replaced and cancelled", async () => {
  const { key, probe } = fresh();
  await probe.plan("add", { afterMs: 3_600_000, args: [100] });
  await probe.plan("add", { everyMs: 3_600_000, args: [100], name: "other" });
  await probe.plan("add", { cron: "0 0 29 2 *", timezone: "UTC", args: [100], name: "leap" });
  await probe.unplan("other");
  await probe.plan("add", { afterMs: 0, args: [1], name: "add" });
  await reaches(key, 1);
  await assert.rejects(probe.plan("read", { afterMs: 0 }), failed(/Probe\.read/));
  await assert.rejects(probe.plan("add", {}), failed(/afterMs/));
  await assert.rejects(probe.plan("add", { everyMs: 0 }), failed(/everyMs/));
  await assert.rejects(probe.plan("add", { cron: "* * * * *" }), failed(/timezone/));
  await assert.rejects(probe.plan("add", { cron: "61 * * * *", timezone: "UTC" }), failed(/61/));
});

test("deleted state starts from the defaults", async () => {
  const { probe } = fresh();
  await probe.add(5);
  await probe.erase();
  assert.equal(await probe.add(1), 1);
});

test("a shared method can call no turn", async () => {
  const { probe } = fresh();
  for (const method of ["add", "trickle"] as const) {
    for (const result of [await probe.relay(method), await probe.relay(method, "id")]) {
      assert.match(String(result), /TypeError: Probe\.\w+ is a turn.*only shared methods/);
    }
  }
  assert.equal((await probe.read()).count, 0);
});

test("an unnamed reminder replaces only one with the same arguments", async () => {
  const { probe } = fresh();
  const plan = (value: unknown, name?: string) =>
    probe.plan("keep", { afterMs: 3_600_000, args: [value], ...(name && { name }) });
  await plan({ a: 1, b: 2 });
  await plan({ b: 2, a: 1 });
  await assert.rejects(plan(2), failed(/Probe\.keep is already set.*its own name/));
  await plan(2, "keep");
  await assert.rejects(plan({ a: 1, b: 2 }), failed(/already set/));
  await probe.unplan("keep");
  await plan(3);
});

test("what could deadlock or get lost fails", async () => {
  const { probe } = fresh();
  await assert.rejects(probe.wait(), failed(/cannot wait for Probe\.add/));
  await assert.rejects(probe.change(), failed(/changed the state/));
  await assert.rejects(probe.descend(), (error: PartiError) => error.reason === "HANDLER_FAILED");
  await assert.rejects(probe.keep("x".repeat(1 << 19).repeat(2)), /bytes/);
});

test("streams: a turn is saved at its end, and a repeat gets its chunks", async () => {
  const { key, probe } = fresh();
  const once = caller.entity(Probe, key, "word");
  assert.deepEqual(await collect(once.spell("a🍎")), ["a", "🍎"]);
  assert.deepEqual(await collect(once.spell("a🍎")), ["a", "🍎"]);
  assert.equal(await caller.cancel(Probe, key, "spell", "word"), false);
  const before: string[] = [];
  await assert.rejects(collect(probe.spell("!")), { code: "Shouted" });
  await assert.rejects(collect(probe.spell("a!"), before), { code: "Shouted" });
  assert.deepEqual([before, await probe.add(0)], [["a"], 1]);
});

test("streams: leaving or cancelling rolls a turn back", async () => {
  const { key, probe } = fresh();
  const left = probe.spell("a.b");
  await left.next();
  await left.return();
  const cancelled = caller.entity(Probe, key, "long").spell("a.b");
  await cancelled.next();
  assert.equal(await caller.cancel(Probe, key, "spell", "long"), true);
  await assert.rejects(collect(cancelled), { code: "Cancelled" });
  assert.equal(await probe.add(0), 0);
});

test("streams: a subscriber sees each saved turn", async () => {
  const { probe } = fresh();
  const seen: number[] = [];
  for await (const count of probe.counts()) {
    if (seen.push(count) === 3) break;
    await probe.add(2);
  }
  assert.deepEqual(seen, [0, 2, 4]);
});

test("streams: only equal subscriptions with fanOut share a run", async () => {
  const { key, probe } = fresh();
  const view = (topic: string, headers = {}) =>
    caller.entity(Probe, key, { headers }).together(topic);
  const traceparent = `00-${"1".repeat(32)}-${"2".repeat(16)}-01`;
  const [first, second] = [view("a", { user: "x" }), view("a", { User: "x", traceparent })];
  const others = [view("b", { user: "x" }), view("a", { user: "y" }), view("a")];
  const viewers = [first, second, ...others, probe.alone("a"), probe.alone("a")];
  const runs = async () => {
    const results = await Promise.all(viewers.map(async (each) => (await each.next()).value?.run));
    return results.map((run) => results.indexOf(run));
  };
  assert.deepEqual(await runs(), [0, 1, 2, 3, 4, 5, 6]);
  await probe.add(1);
  assert.deepEqual(await runs(), [0, 0, 2, 3, 4, 5, 6]);
  await first.return();
  await probe.add(1);
  const late = view("a", { user: "x", traceparent });
  const [kept, own] = [(await second.next()).value, (await late.next()).value];
  assert.deepEqual({ ...kept, run: "" }, { run: "", count: 2, topic: "a", headers: { user: "x" } });
  assert.deepEqual({ ...own, run: kept?.run }, kept);
  assert.notEqual(own?.run, kept?.run);
  await Promise.all([...viewers, late].map((each) => each.return()));
});

test("streams: each viewer of a shared run gets its own failure", async () => {
  const { key, probe } = fresh();
  const viewers = ["a", "b"].map((id) => ({
    id,
    of: caller.entity(Probe, key, id).together("fail"),
  }));
  for (const { of } of viewers) await of.next();
  await probe.add(1);
  const errors = await Promise.all(viewers.map(({ of }) => of.next().catch((e: unknown) => e)));
  assert.deepEqual(
    (errors as PartiError[]).map(({ reason, callId }) => [reason, callId]),
    viewers.map(({ id }) => ["HANDLER_FAILED", id]),
  );
});
