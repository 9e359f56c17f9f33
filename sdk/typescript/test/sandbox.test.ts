import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { parseCron } from "../src/cron.js";
import { entity, events, fanOut, log, resumable } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { Probe } from "./kinds.js";
import { until } from "./support.js";

const HOUR = 3_600_000;

test("a periodic reminder counts the runs that it missed, until it is cancelled", async () => {
  for (const reminder of [{ everyMs: HOUR }, { cron: "0 * * * *", timezone: "UTC" }]) {
    const sandbox = new Sandbox(Probe);
    sandbox.now = new Date("2030-01-01T00:00Z");
    const probe = sandbox.entity(Probe, "a");
    await probe.plan("tick", reminder);
    for (const ms of [HOUR - 1, 1, 3.5 * HOUR, HOUR / 2]) await sandbox.advance(ms);
    await probe.unplan("tick");
    await sandbox.advance(HOUR);
    assert.deepEqual((await probe.read()).ticks, [0, 2, 0]);
  }
});

test("cron accepts and schedules exactly the forms that a cluster does", () => {
  type Form = { cron: string; timezone: string; after: string; next: string[] | null };
  const path = process.env.PARTI_TEST_CRON_FORMS ?? "../../tests/sdks/cron_forms.json";
  for (const form of JSON.parse(readFileSync(path, "utf8")) as Form[]) {
    let at = Date.parse(form.after);
    const next = () => (at = parseCron(form.cron, form.timezone)(at));
    const row = JSON.stringify(form);
    if (form.next) assert.deepEqual(form.next.map(next), form.next.map(Date.parse), row);
    else assert.throws(next, /cron expression|time zone/, row);
  }
});

test("a reminder that sets itself again runs each time it is due", async () => {
  const Clock = entity("Clock", {
    state: { hours: [] as number[] },
    turns: {
      strike(c) {
        c.remind("strike", { afterMs: HOUR });
        c.state.hours.push(c.now.getUTCHours());
      },
    },
    shared: { hours: (c) => c.state.hours },
  });
  const sandbox = new Sandbox(Clock);
  sandbox.now = new Date("2030-01-01T00:00Z");
  await sandbox.entity(Clock, "a").strike();
  await sandbox.advance(3.5 * HOUR);
  assert.deepEqual(await sandbox.entity(Clock, "a").hours(), [0, 1, 2, 3]);
  assert.deepEqual(sandbox.now, new Date("2030-01-01T03:30Z"));
});

test("older code keeps new fields, and refuses a newer version", async () => {
  const Old = entity("User", { state: { a: 0 }, turns: { add: (c) => ++c.state.a } });
  const Wider = entity("User", {
    state: { a: 0, b: 5 },
    turns: { both: (c) => c.state.a + ++c.state.b },
  });
  const New = entity("User", {
    state: { sum: 0 },
    version: 2,
    upgrade: (saved) => ({ sum: Number(saved.a) + Number(saved.b) }),
    turns: { add: (c) => ++c.state.sum },
  });
  const sandbox = new Sandbox(Wider);
  assert.equal(await sandbox.entity(Wider, "u").both(), 6);
  sandbox.restart(Old);
  assert.equal(await sandbox.entity(Old, "u").add(), 1);
  sandbox.restart(New);
  assert.deepEqual(
    [await sandbox.entity(New, "u").add(), await sandbox.entity(New, "u").add()],
    [8, 9],
  );
  sandbox.restart(Old);
  await assert.rejects(sandbox.entity(Old, "u").add(), { executed: "no", message: /version 2/ });
});

test("a definition that cannot work is refused", () => {
  const run = () => 0;
  assert.throws(() => entity("A", { state: { seen: new Set() } }), /state\.seen .* Set/);
  assert.throws(() => entity("A", { state: {}, turns: { then: run } }), /rename then/);
  assert.throws(() => entity("A", { state: {}, turns: { run }, shared: { run } }), /twice/);
  assert.throws(() => entity("A", { state: {}, version: 0 }), /version/);
  assert.throws(() => entity("", { state: {} }), /name of a kind/);
  assert.throws(() => entity("A", { state: {}, shared: { a: fanOut((c) => c.key) } }), /watches/);
  assert.throws(() => fanOut(async function* () {}), /returns its result/);
  assert.throws(() => new Sandbox(Probe, Probe), /twice/);
});

test("a list becomes a log, whose older entries are upgraded when they are read", async () => {
  const List = entity("Chat", {
    state: { lines: [] as string[] },
    turns: { add: (c, line: string) => c.state.lines.push(line) },
  });
  const Logged = entity("Chat", {
    state: {},
    version: 2,
    upgrade: (saved) => (assert.deepEqual(saved, {}), {}),
    logs: { lines: log({ upgrade: (saved, version) => ({ text: String(saved), version }) }) },
    turns: { add: (c, text: string) => c.logs.lines.append({ text, version: 2 }) },
    shared: {
      all: async (c) => (await c.logs.lines.read(0)).map((e) => e.text + String(e.version)),
    },
  });
  const sandbox = new Sandbox(List);
  await sandbox.entity(List, "a").add("old");
  sandbox.restart(Logged);
  assert.deepEqual(await sandbox.entity(Logged, "a").all(), ["old1"]);
  assert.equal(await sandbox.entity(Logged, "a").add("new"), 1);
  assert.deepEqual(await sandbox.entity(Logged, "a").all(), ["old1", "new2"]);
});

test("only a higher version may leave a log out, and the log survives it", async () => {
  const withLog = (version: number) =>
    entity("Chat", {
      state: {},
      version,
      logs: { lines: log<number>() },
      turns: { add: (c) => c.logs.lines.append(7) },
    });
  const without = (version: number) =>
    entity("Chat", { state: {}, version, turns: { add: () => -1 } });
  const sandbox = new Sandbox(withLog(1));
  const add = (kind: ReturnType<typeof without>) => (
    sandbox.restart(kind),
    sandbox.entity(kind, "a").add()
  );
  await add(withLog(1));
  await assert.rejects(add(without(1)), { executed: "no", message: /the log Chat\.lines/ });
  assert.deepEqual([await add(without(2)), await add(withLog(3))], [-1, 1]);
});

test("a log and a field cannot share a name", async () => {
  const logs = { n: log<number>() };
  const Field = entity("A", { state: { n: 1 }, turns: { run: () => 0 } });
  const Clash = entity("A", { state: {}, logs, turns: { run: (c) => (c.state = { n: [] }) } });
  const sandbox = new Sandbox(Field);
  await sandbox.entity(Field, "a").run();
  sandbox.restart(Clash);
  await assert.rejects(sandbox.entity(Clash, "a").run(), /A\.n is a log, but .* not a list/);
  await assert.rejects(sandbox.entity(Clash, "b").run(), /field n, which is the name of a log/);
  assert.throws(() => entity("A", { state: { n: [] }, logs }), /n is both a log and a field/);
});

test("logs, resumable turns and events refuse what they cannot use", () => {
  assert.throws(() => entity("A", { state: {}, logs: { n: [] as never } }), /logs\.n .* log\(\)/);
  assert.throws(() => resumable((() => 1) as never), /async generator/);
  assert.throws(() => resumable(async function* () {}, { onCancel: "a" as never }), /a string/);
  assert.throws(() => events([] as never), /events needs the call/);
});

test("the attempts of a reminder share a turn id, and its runs do not", async () => {
  const ids: string[] = [];
  const Timer = entity("Timer", {
    state: {},
    turns: {
      start: (c) => c.remind("tick", { everyMs: HOUR }),
      tick: (c) => assert.notEqual(ids.push(c.turnId), 1),
    },
  });
  const sandbox = new Sandbox(Timer);
  await sandbox.entity(Timer, "a").start();
  await assert.rejects(sandbox.advance(HOUR));
  for (const ms of [1000, HOUR]) await sandbox.advance(ms);
  assert.deepEqual([ids.length, ids[0] === ids[1], ids[1] === ids[2]], [3, true, false]);
});

test("c.call belongs to its method, also if another method's code starts it", async () => {
  const queue: (() => unknown)[] = [];
  const Bank = entity("Bank", { state: {}, shared: { trace: (c) => c.headers.traceparent } });
  const User = entity("User", {
    state: {},
    shared: {
      ask: (c) => new Promise((done) => queue.push(() => done(c.call(Bank, "b").trace()))),
      work: () => void queue.pop()?.(),
    },
  });
  const sandbox = new Sandbox(Bank, User);
  const traceparent = `00-${"1".repeat(32)}-${"2".repeat(16)}-01`;
  const asking = sandbox.entity(User, "bob", { headers: { traceparent } }).ask();
  await until(() => queue.length > 0);
  await sandbox.entity(User, "alice").work();
  assert.equal(await asking, traceparent);
});

test("a reminder may set itself again with other arguments, but a turn not two", async () => {
  const Timer = entity("Timer", {
    state: { last: 0 },
    turns: {
      count(c, n: number) {
        c.remind("count", { afterMs: HOUR, args: [(c.state.last = n) + 1] });
      },
      twice: (c) => [1, 2].forEach((n) => c.remind("count", { afterMs: HOUR, args: [n] })),
    },
    shared: { last: (c) => c.state.last },
  });
  const sandbox = new Sandbox(Timer);
  await assert.rejects(sandbox.entity(Timer, "a").twice(), /already set/);
  await sandbox.entity(Timer, "a").count(0);
  await sandbox.advance(3 * HOUR);
  assert.equal(await sandbox.entity(Timer, "a").last(), 3);
});
