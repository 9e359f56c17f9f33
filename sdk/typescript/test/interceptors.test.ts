// Timeouts and logs of interceptors. The project's tests/sdks/interceptors has the common rules.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { defaultClient } from "../src/client.js";
import { Dispatcher, parseLine } from "../src/dispatcher.js";
import { entity, intercepted, type Interceptor } from "../src/index.js";
import { fetchFromHost } from "../src/entries.js";
import { captureLog, until } from "./support.js";

const Box = entity("Box", {
  state: {},
  turns: {
    ignoreSignal: () => new Promise<void>(() => undefined),
    wait: (c) =>
      new Promise<void>((resolve) => c.signal.addEventListener("abort", () => resolve())),
    fail(_, how: string) {
      if (how === "line") throw new Error(how);
      throw new (how === "type" ? RangeError : Error)(how);
    },
  },
});

/** Returns a function that starts a method of `Box`, as the server does. */
function starter(...interceptors: Interceptor[]) {
  const dispatcher = new Dispatcher(
    intercepted([Box], ...interceptors),
    defaultClient,
    fetchFromHost,
  );
  const start = (method: string, more: object = {}) => {
    const fields = { n: 1, kind: "Box", key: "a", args: [], state: null, version: 1, now_ms: 0 };
    const line = JSON.stringify({ ...fields, method, timeout_ms: 60_000, ...more });
    return dispatcher.start(parseLine(line), () => Promise.resolve());
  };
  return Object.assign(start, { ready: dispatcher.manifest });
}

function noting(seen: string[]): Interceptor {
  return (_, next) => next().catch((error: unknown) => seen.push(String(error)));
}

test("a turn that ignores its signal times out for its interceptors", async (t) => {
  const [log, seen] = [captureLog(t), [] as string[]];
  const { answer } = starter(noting(seen))("ignoreSignal", { timeout_ms: 1 });
  await until(() => seen.length > 0);
  assert.deepEqual(seen, ["TimeoutError: Box.ignoreSignal has timed out"]);
  assert.match(await answer, /"failed":"TimeoutError.*"indirect":true/);
  assert.equal(log.length, 1);
});

for (const [timeoutMs, atMs, wanted] of [
  [60_000, 58_900, "EntityError: Cancelled"],
  [60_000, 59_100, "TimeoutError: Box.wait has timed out"],
  [5000, 4400, "EntityError: Cancelled"],
  [5000, 4600, "TimeoutError: Box.wait has timed out"],
] as const) {
  test(`a hang-up after ${atMs} of ${timeoutMs} ms gives ${wanted}`, async (t) => {
    const [log, seen] = [captureLog(t), [] as string[]];
    const start = starter(noting(seen));
    await start.ready;
    const now = t.mock.method(performance, "now", () => 0);
    const { answer, invocation } = start("wait", { timeout_ms: timeoutMs });
    now.mock.mockImplementation(() => atMs);
    invocation.cancel();
    await answer;
    assert.deepEqual([seen, log.length], [[wanted], wanted.startsWith("Timeout") ? 1 : 0]);
  });
}

test("a failure is logged once, in the context of its interceptors", async (t) => {
  const [user, users] = [new AsyncLocalStorage<string>(), [] as unknown[]];
  t.mock.method(console, "error", () => users.push(user.getStore()));
  const start = starter(noting([]), (call, next) => user.run(call.key, next));
  await start("fail", { args: ["type"] }).answer;
  assert.deepEqual(users, ["a"]);
});

test("a frequent failure hides no other of its method", async (t) => {
  const [log, start] = [captureLog(t), starter()];
  const now = t.mock.method(performance, "now", () => 0);
  const bugs = ["frequent", "type", "line"];
  for (const how of [...bugs, ...bugs]) await start("fail", { args: [how] }).answer;
  now.mock.mockImplementation(() => 5000);
  await start("fail", { args: ["later"] }).answer;
  assert.deepEqual(
    log.map((line) => /Error: (\w+)/.exec(line)?.[1]),
    [...bugs, "later"],
  );
});

test("the different failures of an interval are limited", async (t) => {
  const log = captureLog(t);
  t.mock.method(performance, "now", () => 0);
  const start = starter(({ key }) => Promise.reject(Object.assign(new Error(), { name: key })));
  for (let n = 0; n < 150; n++) await start("wait", { key: `k${n}` }).answer;
  assert.equal(log.length, 100);
});

test("a list in place of an interceptor is rejected", () => {
  assert.throws(() => intercepted([Box], [noting([])] as never), /must be a function/);
});
