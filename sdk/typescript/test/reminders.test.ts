import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { entity, EntityError, type Reminder, RetryAfter } from "../src/index.js";
import { Sandbox } from "../src/testing.js";

const START = Temporal.Instant.from("2030-01-01T00:00Z");
const MINUTE = Temporal.Duration.from({ minutes: 1 });
const SCHEDULES: Record<string, (now: Date) => Reminder> = {
  every: () => ({ everyMs: 60_000 }),
  negated: () => ({ everyMs: 60_000, args: [-1] }),
  slower: () => ({ everyMs: 90_000 }),
  soon: () => ({ everyMs: 60_000, afterMs: 20_000 }),
  after: () => ({ everyMs: 60_000, afterMs: 60_000 }),
  at: (now) => ({ everyMs: 60_000, at: new Date(now.getTime() + 60_000) }),
  once: () => ({ afterMs: 60_000 }),
  cron: () => ({ cron: "* * * * *", timezone: "UTC" }),
  instant: () => ({ at: START.add(MINUTE) }),
  zoned: () => ({ at: START.add(MINUTE).toZonedDateTimeISO("Europe/Berlin") }),
  fraction: () => ({ at: START.add({ seconds: 60, nanoseconds: 1 }) }),
  delay: () => ({ afterMs: MINUTE }),
  period: () => ({ everyMs: MINUTE }),
  local: () => ({ at: Temporal.PlainDateTime.from("2030-01-01T00:01") as never }),
  month: () => ({ afterMs: Temporal.Duration.from({ months: 1 }) }),
};

const Meter = entity("Meter", {
  state: { runs: [] as number[] },
  turns: {
    change(c, steps: string) {
      for (const step of steps.split(" ")) {
        if (step === "cancel") c.cancelReminder("bill");
        else if (step === "erase") c.eraseEntity();
        else c.remind("bill", { name: "bill", args: [1], ...SCHEDULES[step]?.(c.now) });
      }
    },
    bill(c, sign: number) {
      c.state.runs.push((sign * (c.now.getTime() - START.epochMilliseconds)) / 1000);
    },
    renew(c) {
      c.state.runs.push(c.missedTicks);
      c.remind("renew", { everyMs: 60_000 });
    },
    async race(_c, codes: string[]) {
      const fail = (code: string) =>
        Promise.reject(code ? new EntityError(code) : new Error("bug"));
      await Promise.any(codes.map(fail));
    },
  },
  shared: { runs: (c) => [...c.state.runs] },
});

function started() {
  const sandbox = new Sandbox(Meter);
  sandbox.now = START;
  return [sandbox, sandbox.entity(Meter, "a", { timeoutMs: MINUTE })] as const;
}

/** Returns the second of each run within three minutes. */
async function runsOf(steps: [number, string][]): Promise<readonly number[]> {
  const [sandbox, meter] = started();
  for (let second = 0; second < 180; second += 10) {
    for (const [at, change] of steps) if (at === second) await meter.change(change);
    await sandbox.advance(Temporal.Duration.from({ seconds: 10 }));
  }
  return meter.runs();
}

test("a reminder that is set again runs as in a cluster", async () => {
  type Case = { case: string; steps: [number, string][]; runs: number[] };
  const path = process.env.PARTI_TEST_REMINDERS ?? "../../tests/sdks/repeating_reminders.json";
  for (const one of JSON.parse(readFileSync(path, "utf8")) as Case[]) {
    assert.deepEqual(await runsOf(one.steps), one.runs, one.case);
  }
});

test("a tick that is due stays due", async () => {
  for (const step of ["every", "cron"]) {
    const [sandbox, meter] = started();
    await meter.change(step);
    sandbox.now = START.add({ seconds: 61 });
    await meter.change(step);
    await sandbox.advance();
    assert.deepEqual(await meter.runs(), [61], step);
  }
});

test("a tick that sets itself again does not drift", async () => {
  const [sandbox, meter] = started();
  await meter.renew();
  for (const ms of [70_000, 50_000]) await sandbox.advance(ms);
  assert.deepEqual(await meter.runs(), [0, 0, 0]);
});

test("the values of Temporal are times and durations", async () => {
  const once = { instant: [60], zoned: [60], fraction: [60.001], delay: [60] };
  for (const [step, runs] of Object.entries({ ...once, period: [60, 120, 180] })) {
    assert.deepEqual(await runsOf([[0, step]]), runs, step);
  }
  assert.equal(new RetryAfter(MINUTE).delayMs, 60_000);
});

test("a time without a zone and a duration without a fixed length are refused", async () => {
  await assert.rejects(runsOf([[0, "local"]]), /at needs a time zone.*2030-01-01T00:01/);
  await assert.rejects(runsOf([[0, "month"]]), /afterMs must be .*P1M/);
});

test("a retry may have its keys in another order", async () => {
  const Shop = entity("Shop", {
    state: { n: 0 },
    turns: { buy: (c, order: { a: number; b: number }) => (c.state.n += order.a) },
  });
  const shop = new Sandbox(Shop).entity(Shop, "a", "order-7");
  assert.deepEqual([await shop.buy({ a: 1, b: 2 }), await shop.buy({ b: 2, a: 1 })], [1, 1]);
  await assert.rejects(shop.buy({ a: 2, b: 1 }), { reason: "CONFLICT" });
});

test("a group of only expected errors counts as its first", async () => {
  const [, meter] = started();
  await assert.rejects(meter.race(["First", "Second"]), { name: "EntityError", code: "First" });
  for (const codes of [["First", ""], []]) {
    await assert.rejects(meter.race(codes), { reason: "HANDLER_FAILED" });
  }
});
