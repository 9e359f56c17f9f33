// The timeouts of a shared method's calls, and its answer when one of them is cut off.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Call } from "../src/caller.js";
import { Dispatcher, parseLine } from "../src/dispatcher.js";
import { entity, PartiError } from "../src/index.js";
import { Sandbox } from "../src/testing.js";

const Purse = entity("Purse", {
  state: {},
  turns: { add: () => 5 },
  shared: {
    async pay(c, keys: string[], timeoutMs: number): Promise<void> {
      for (const key of keys) await c.call(this, key, timeoutMs ? { timeoutMs } : {}).add();
    },
  },
});
const errors: Record<string, PartiError | undefined> = {
  shed: new PartiError("shed", "DEADLINE_EXCEEDED", "no"),
  late: new PartiError("late", "DEADLINE_EXCEEDED", "unknown"),
  wrong: new PartiError("wrong", "INVALID_ARGUMENT", "no"),
};

class FailingKeys extends Sandbox {
  timeoutMs = 0;

  protected override perform(call: Call): Promise<unknown> {
    this.timeoutMs = call.timeoutMs;
    const error = errors[call.key];
    return error ? Promise.reject(error) : Promise.resolve(5);
  }
}

/** Runs the method, and returns the time that it had left and the timeout of its last call. */
async function pay(keys: string[], outerMs: number, innerMs = 0) {
  const [caller, unused] = [new FailingKeys(Purse), () => assert.fail()];
  const dispatcher = new Dispatcher([Purse], () => caller, unused, String);
  const call = { n: 1, kind: "Purse", method: "pay", key: "a", args: [keys, innerMs] };
  const line = { ...call, state: null, version: 1, now_ms: 0, timeout_ms: outerMs };
  const { answer, invocation } = dispatcher.start(parseLine(JSON.stringify(line)), unused);
  assert.match(await answer, keys.at(-1) === "b" ? /"ok"/ : /"failed"/);
  return { leftMs: invocation.leftMs, timeoutMs: caller.timeoutMs };
}

test("only a call without a timeout inherits the deadline", async () => {
  assert.equal((await pay(["b"], 20_000, 60_000)).timeoutMs, 60_000);
  assert.ok((await pay(["b"], 20_000)).timeoutMs <= 20_000);
});

test("a method that is cut off after a turn leaves the answer to the host's timeout", async () => {
  for (const keys of [["b", "shed"], ["late"]]) assert.ok((await pay(keys, 300)).leftMs < 50);
  for (const keys of [["shed"], ["b", "wrong"]]) assert.ok((await pay(keys, 20_000)).leftMs > 50);
  assert.ok((await pay(["b", "shed"], 20_000, 100)).leftMs > 50);
});
