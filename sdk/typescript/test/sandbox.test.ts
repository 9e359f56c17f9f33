import assert from "node:assert/strict";
import { test } from "node:test";
import { parseCron } from "../src/cron.js";
import { entity } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { Probe } from "./kinds.js";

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

test("cron follows local time", () => {
  const next = (expression: string) =>
    new Date(parseCron(expression, "Europe/Berlin")(Date.parse("2030-03-29T12:00Z"))).toISOString();
  assert.equal(next("0 9 * * mon-FRI"), "2030-04-01T07:00:00.000Z");
  assert.equal(next("*/20 13 * * *"), "2030-03-29T12:20:00.000Z");
  assert.equal(next("5,10 0 15 * 7"), "2030-03-30T23:05:00.000Z");
});

test("a failed reminder is reported and retried", async () => {
  const sandbox = new Sandbox(Probe);
  await sandbox.entity(Probe, "a").plan("fail", { afterMs: 0, args: [false] });
  await sandbox.entity(Probe, "b").plan("fail", { afterMs: 0, args: [true] });
  await assert.rejects(sandbox.advance(), /broken/);
  await sandbox.advance(999);
  await assert.rejects(sandbox.advance(1), /broken/);
});

test("an id is forgotten after minutes", async () => {
  const sandbox = new Sandbox(Probe);
  await sandbox.entity(Probe, "a", "id").add(1);
  await sandbox.advance(HOUR);
  assert.equal(await sandbox.entity(Probe, "a", "id").add(1), 2);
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
  assert.throws(() => new Sandbox(Probe, Probe), /twice/);
});
