// How a client shares its connections, against a sidecar that holds the requests of slow keys.

import assert from "node:assert/strict";
import type { ServerResponse } from "node:http";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { CONNECTIONS_MAX, Pool } from "../src/pool.js";
import { Probe } from "./kinds.js";
import { listen, until } from "./support.js";

const PATIENT = { timeoutMs: 100_000 };

function fail(response: ServerResponse | undefined, reason: string, executed: string) {
  response?.writeHead(503, { "parti-reason": reason }).end(JSON.stringify({ reason, executed }));
}

async function slowSidecar(t: TestContext) {
  const seen = { held: [] as ServerResponse[], refused: 0, timeoutMs: 0, slow: true };
  const url = await listen(t, (request, response) => {
    const query = new URL(request.url ?? "", "http://a").searchParams;
    seen.timeoutMs = Number(query.get("timeout_ms"));
    if (!seen.slow || !query.get("key")?.startsWith("slow")) response.end("1");
    else if (!request.headers["parti-crowded"]) seen.held.push(response);
    else {
      seen.refused++;
      fail(response, "OVERLOADED", "NO");
    }
  });
  const recover = () => {
    seen.slow = false;
    for (const response of seen.held) response.end("1");
  };
  return { client: new Client(url), seen, recover };
}

for (const [keys, held, refused] of [
  [1, 512, 0],
  [1100, 768, 332],
] as const) {
  test(`${keys} slow keys delay no other key, and their calls are served later`, async (t) => {
    const { client, seen, recover } = await slowSidecar(t);
    const add = (key: string) => client.entity(Probe, key, PATIENT).add(1);
    const slow = Array.from({ length: 1100 }, (_, n) => add(`slow${n % keys}`));
    await until(() => seen.held.length >= held && seen.refused >= refused);
    assert.equal(await add("healthy"), 1);
    assert.deepEqual([seen.held.length, seen.refused], [held, refused]);
    recover();
    assert.deepEqual(new Set(await Promise.all(slow)), new Set([1]));
  });
}

test("a shared call gets a connection before its entity's waiting turns", async (t) => {
  const { client, seen, recover } = await slowSidecar(t);
  const turns = Array.from({ length: 520 }, () => client.entity(Probe, "slow", PATIENT).add(1));
  await until(() => seen.held.length === 512);
  seen.slow = false;
  try {
    assert.equal(await client.entity(Probe, "slow").find([]), 1);
  } finally {
    recover();
    await Promise.all(turns);
  }
});

test("after a request has waited in vain, only those with time left are sent", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const { client, seen, recover } = await slowSidecar(t);
  const send = () => client.send("slow", "", PATIENT);
  const running = Array.from({ length: 512 }, send);
  const [late, stale] = [send(), send()];
  await until(() => seen.held.length === 512);
  await client.send("healthy", "");
  now = 80_000;
  const fresh = send();
  seen.held.pop()?.end();
  await until(() => seen.held.length === 512);
  assert.equal(seen.timeoutMs, 20_000);
  fail(seen.held.pop(), "DEADLINE_EXCEEDED", "UNKNOWN");
  await Promise.all([
    assert.rejects(late, { executed: "unknown" }),
    assert.rejects(stale, { reason: "DEADLINE_EXCEEDED", executed: "no" }),
  ]);
  recover();
  await Promise.all([...running, fresh]);
});

test("waiting targets are served in turn, without waiters that have left", async () => {
  const [pool, served, leave] = [new Pool(), [] as string[], new AbortController()];
  for (let n = 0; n < CONNECTIONS_MAX; n++) assert.ok(pool.take(String(n)));
  assert.ok(!pool.take("a"));
  const wait = (target: string, ms: number, signal?: AbortSignal) =>
    pool.wait(target, performance.now() + ms, signal);
  const left = [wait("a", 1), wait("a", 60_000, leave.signal)];
  const waiting = ["a", "a", "b", "b"].map(async (target) => {
    assert.ok(await wait(target, 60_000));
    served.push(target);
    pool.release(target, 1, 1, false);
  });
  leave.abort();
  assert.deepEqual(await Promise.all(left), [false, false]);
  pool.release("0", 1, 1, false);
  await Promise.all(waiting);
  assert.deepEqual(served, ["a", "b", "a", "b"]);
});
