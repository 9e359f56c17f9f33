import assert from "node:assert/strict";
import { test } from "node:test";
import { Dispatcher, parseLine } from "../src/dispatcher.js";
import { entity, EntityError, intercepted, type PartiError, RetryAfter } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { Probe } from "./kinds.js";

const [HOUR, DAY] = [3_600_000, 86_400_000];
const ERRORS = {
  error: () => new Error("broken"),
  expected: () => new EntityError("broken"),
  pause: () => new RetryAfter(5000),
};
type How = keyof typeof ERRORS;

const Inbox = entity("Inbox", {
  state: { got: [] as string[] },
  turns: {
    take(c, name: string, failures: number, how: How) {
      c.state.got.push(`${name} ${c.attempt} ${c.now.getTime()}`);
      if (c.attempt <= failures) throw ERRORS[how]();
    },
    later: (c, how: How) => c.remind("take", { afterMs: 0.1, args: ["later", 1, how] }),
  },
  shared: { got: (c) => c.state.got },
});
const Sender = entity("Sender", {
  state: {},
  turns: {
    send: (c, to: string, name: string, failures: number, how: How) =>
      c.tell(Inbox, to).take(name, failures, how),
  },
});

function start(kinds = [Inbox, Sender] as Parameters<typeof intercepted>[0]): Sandbox {
  const sandbox = new Sandbox(...kinds);
  sandbox.now = new Date(0);
  return sandbox;
}

for (const [how, atMs] of Object.entries({ error: 3000, expected: 3000, pause: 10_000 })) {
  test(`a tell that throws (${how}) holds back only its sender's tells to its receiver`, async () => {
    const sandbox = start();
    const [a, b] = [sandbox.entity(Sender, "a"), sandbox.entity(Sender, "b")];
    await a.send("x", "first", 2, how as How);
    await a.send("x", "second", 0, "error");
    await a.send("y", "elsewhere", 0, "error");
    await b.send("x", "other", 0, "error");
    if (how === "pause") await sandbox.advance();
    else await assert.rejects(sandbox.advance(), /broken/);
    await a.send("x", "third", 0, "error");
    await sandbox.advance(HOUR);
    const late = [`first 3 ${atMs}`, `second 1 ${atMs}`, `third 1 ${atMs}`];
    assert.deepEqual(await sandbox.entity(Inbox, "x").got(), ["other 1 0", ...late]);
    assert.deepEqual(await sandbox.entity(Inbox, "y").got(), ["elsewhere 1 0"]);
  });
}

test("a reminder never runs early, and its RetryAfter passes through interceptors", async () => {
  const seen: unknown[] = [];
  const sandbox = start(
    intercepted([Inbox], (_, next) => next().catch((e: unknown) => seen.push(e))),
  );
  await sandbox.entity(Inbox, "x").later("pause");
  await sandbox.advance(HOUR);
  assert.deepEqual(await sandbox.entity(Inbox, "x").got(), ["later 2 5001"]);
  assert(seen.length === 1 && seen[0] instanceof RetryAfter);
});

test("RetryAfter fails a call, and limits its delay", async () => {
  const inbox = start().entity(Inbox, "x");
  await assert.rejects(inbox.take("call", 1, "pause"), { reason: "HANDLER_FAILED" });
  const delays = [-5, 1.2, Infinity].map((ms) => new RetryAfter(ms).delayMs);
  assert.deepEqual(delays, [1, 2, 365 * DAY]);
  assert.throws(() => new RetryAfter(NaN), /NaN/);
});

test("a chosen id holds for a day, or for minutes once its entity is erased", async () => {
  const sandbox = new Sandbox(Probe);
  const add = (key: string, n = 1) => sandbox.entity(Probe, key, "id").add(n);
  await Promise.all([add("kept"), add("erased")]);
  await sandbox.entity(Probe, "erased").forget();
  assert.equal(await add("erased"), 1);
  await sandbox.advance(DAY);
  assert.deepEqual([await add("kept"), await add("erased")], [1, 8]);
  await assert.rejects(add("kept", 2), { reason: "CONFLICT" });
  await sandbox.advance(HOUR);
  assert.equal(await add("kept"), 2);
});

test("a generated id says that it is random", async () => {
  const failing = new Sandbox(Probe).entity(Probe, "a").fail(false);
  await assert.rejects(failing, (error: PartiError) => error.callId?.startsWith("~random-"));
});

test("the answer for a pause names its cause", async () => {
  const Payer = entity("Payer", {
    state: {},
    turns: {
      pay(_, cause: boolean) {
        throw new RetryAfter(5000, cause ? { cause: new TypeError("expired") } : {});
      },
    },
  });
  const unused = () => assert.fail();
  const dispatcher = new Dispatcher([Payer], unused, unused, String);
  const job = { n: 1, kind: "Payer", method: "pay", key: "a", state: null, version: 1, due: true };
  const failed = async (cause: boolean) => {
    const line = JSON.stringify({ ...job, args: [cause], now_ms: 0, timeout_ms: 60_000 });
    return await dispatcher.start(parseLine(line), unused).answer;
  };
  assert.match(await failed(true), /"failed":"TypeError: expired","retry_after_ms":5000/);
  assert.match(await failed(false), /"failed":"RetryAfter: 5000 ms"/);
});
