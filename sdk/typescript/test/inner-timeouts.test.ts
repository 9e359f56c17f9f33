// The timeouts of a shared method's calls.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Call } from "../src/caller.js";
import { Dispatcher, parseLine } from "../src/dispatcher.js";
import { entity } from "../src/index.js";
import { Sandbox } from "../src/testing.js";

const Purse = entity("Purse", {
  state: {},
  shared: {
    add: () => 5,
    async pay(c, keys: string[], timeoutMs: number): Promise<void> {
      for (const key of keys) await c.call(Purse, key, timeoutMs ? { timeoutMs } : {}).add();
    },
  },
});

class Recording extends Sandbox {
  timeoutMs = 0;

  protected override perform(call: Call): Promise<unknown> {
    this.timeoutMs = call.timeoutMs;
    return Promise.resolve(5);
  }
}

/** Runs the method, and returns the timeout of its last call. */
async function pay(keys: string[], outerMs: number, innerMs = 0) {
  const [caller, unused] = [new Recording(Purse), () => assert.fail()];
  const dispatcher = new Dispatcher([Purse], () => caller, unused, String);
  const call = { n: 1, kind: "Purse", method: "pay", key: "a", args: [keys, innerMs] };
  const line = { ...call, state: null, version: 1, now_ms: 0, timeout_ms: outerMs };
  const { answer } = dispatcher.start(parseLine(JSON.stringify(line)), unused);
  assert.match(await answer, /"ok"/);
  return { timeoutMs: caller.timeoutMs };
}

test("only a call without a timeout inherits the deadline", async () => {
  assert.equal((await pay(["b"], 20_000, 60_000)).timeoutMs, 60_000);
  assert.ok((await pay(["b"], 20_000)).timeoutMs <= 20_000);
});
