// The client against a scripted sidecar, for failures that a real one does not produce on demand.

import assert from "node:assert/strict";
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, events } from "../src/index.js";
import { Probe } from "./kinds.js";
import { collect, listen } from "./support.js";

type Step = (response: ServerResponse) => void;

const drop: Step = (response) => response.destroy();
const answer =
  (body: string): Step =>
  (response) =>
    response.end(body);
const refuse =
  (reason: string): Step =>
  (response) =>
    response
      .writeHead(503, { "parti-reason": reason })
      .end(JSON.stringify({ reason, executed: "NO" }));

async function scripted(t: TestContext, ...steps: Step[]) {
  const seen: { query: URLSearchParams; lastId: unknown; diedMs: unknown }[] = [];
  const url = await listen(t, (request, response) => {
    const query = new URL(request.url ?? "", "http://a").searchParams;
    const { "last-event-id": lastId, "parti-worker-died-ms": diedMs } = request.headers;
    seen.push({ query, lastId, diedMs });
    (steps.shift() ?? refuse("INTERNAL"))(response);
  });
  return { client: new Client(url), seen };
}

test("a call is repeated under its id", async (t) => {
  const { client, seen } = await scripted(t, drop, refuse("OVERLOADED"), answer("7"));
  assert.equal(await client.entity(Probe, "a").add(1), 7);
  assert.equal(new Set(seen.map(({ query }) => query.get("id"))).size, 1);
});

test("only the generated id of a shared method is marked, so that a read saves nothing", async (t) => {
  const { client, seen } = await scripted(t, answer("1"), answer("1"), answer("1"));
  await client.entity(Probe, "a").read();
  await client.entity(Probe, "a", "chosen").read();
  await client.entity(Probe, "a").add(1);
  assert.deepEqual(
    seen.map(({ query }) => query.get("generated")),
    ["true", null, null],
  );
});

test("a refusal after a lost attempt is unknown", async (t) => {
  const { client } = await scripted(t, drop, refuse("NOT_FOUND"));
  await assert.rejects(client.entity(Probe, "a").add(1), {
    reason: "NOT_FOUND",
    executed: "unknown",
  });
});

test("a message or write that may have run is not repeated", async (t) => {
  const { client, seen } = await scripted(t, drop, drop, drop);
  const unknown = { reason: "CONNECTION_LOST", executed: "unknown" };
  await assert.rejects(client.send("a", "b"), unknown);
  await assert.rejects(client.store.put("a", "b"), unknown);
  await assert.rejects(client.store.txn({}), unknown);
  assert.equal(seen.length, 3);
});

test("a result is never rounded", async (t) => {
  const { client } = await scripted(t, answer('{"id":9007199254740993}'));
  await assert.rejects(client.entity(Probe, "a").read(), {
    executed: "yes",
    message: /result\.id/,
  });
});

test("a stream without its last event is unknown", async (t) => {
  const { client } = await scripted(t, answer('data: {"data":"a"}\n\n'));
  await assert.rejects(collect(client.stream("a", "b")), { executed: "unknown" });
});

test("a watch that keeps being interrupted backs off and warns once", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const cut = answer("id: h:1\nevent: start\ndata: {}\n\n");
  const { client } = await scripted(t, cut, cut, cut, cut);
  const began = performance.now();
  await assert.rejects(collect(await client.store.watch("")), { reason: "INTERNAL" });
  assert.ok(performance.now() - began > 1400);
  assert.equal(warn.mock.callCount(), 1);
});

for (const how of ["return", "throw", "abort"])
  test(
    `a watch frees its socket at ${how} before its first read`,
    { timeout: 30_000 },
    async (t) => {
      const closed: Promise<unknown>[] = [];
      const { client } = await scripted(t, (response) => {
        closed.push(once(response, "close"));
        response.write("id: h:1\nevent: start\ndata: {}\n\n");
      });
      const stop = new AbortController();
      const watch = await client.store.watch("", { signal: stop.signal });
      if (how === "return") await watch.return();
      else if (how === "throw") await assert.rejects(watch.throw(new Error("left")), /left/);
      else stop.abort();
      assert.equal((await Promise.all(closed)).length, 1);
    },
  );

test("a watch resumes behind its last event", async (t) => {
  const changes = (n: number) => `id: h:${n}\ndata: {"changes":[{"key":"k","value":"${n}"}]}\n\n`;
  const start = "id: h:1\nevent: start\ndata: {}\n\n";
  const compacted = 'event: error\ndata: {"reason":"COMPACTED"}\n\n';
  const first = answer(`${start}: keep-alive\n\n${changes(2)}id: h:3\ndata: {"chan`);
  const { client, seen } = await scripted(t, first, answer(changes(3) + compacted));
  const values: { value: unknown }[] = [];
  await assert.rejects(collect(await client.store.watch("", { after: 1 }), values), {
    reason: "COMPACTED",
  });
  assert.deepEqual(
    values.map(({ value }) => String(value)),
    ["2", "3"],
  );
  assert.deepEqual([seen[1]?.lastId, seen[1]?.query.get("after")], ["h:2", null]);
});

test("a subscription continues after a move", async (t) => {
  const chunk = (n: number) => `id: ${n}\ndata: {"chunk":${n}}\n\n`;
  const moved = answer(`${chunk(1)}event: error\ndata: {"reason":"OWNER_LOST"}\n\n`);
  const { client } = await scripted(t, moved, answer(chunk(1) + chunk(2)));
  const counts: number[] = [];
  await assert.rejects(collect(client.entity(Probe, "a").counts(), counts), { reason: "INTERNAL" });
  assert.deepEqual(counts, [1, 2]);
});

test("a lock is lost as soon as its session is over", async (t) => {
  const granted = answer('{"held":true,"session":1,"token":5,"valid_ms":3000}');
  const { client } = await scripted(t, granted, refuse("SESSION_OVER"));
  const work = client.withLock("a", (lock) => once(lock.signal, "abort"));
  await assert.rejects(work, { name: "LockLost" });
});

test("a blocked process sees that its lock is lost", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const granted = answer('{"held":true,"session":1,"token":5,"valid_ms":6000}');
  const lock = await (await scripted(t, granted)).client.lock("a");
  now = 6000;
  assert.throws(() => lock.token, { name: "LockLost" });
});

const EXPIRED_GRANT = '{"held":true,"session":1,"token":5,"valid_ms":0}';

test("a waiter whose grant has expired queues again", async (t) => {
  const granted = answer('{"held":true,"session":2,"token":7,"valid_ms":600000}');
  const steps = [answer(EXPIRED_GRANT), refuse("SESSION_OVER"), granted, answer("{}")];
  const { client } = await scripted(t, ...steps);
  assert.equal(await client.withLock("a", (lock) => lock.token), 7);
});

test("a single attempt releases a grant that has expired", async (t) => {
  const { client, seen } = await scripted(t, answer(EXPIRED_GRANT), answer("{}"));
  assert.equal(await client.tryLock("a"), undefined);
  assert.equal(seen[1]?.query.get("session"), "1");
});

test("a renewal extends a lock, and a failed one is repeated", async (t) => {
  const granted = answer('{"held":true,"session":1,"token":5,"valid_ms":6000}');
  const { client } = await scripted(t, granted, refuse("INTERNAL"), answer('{"valid_ms":600000}'));
  await client.withLock("a", () => sleep(6100));
});

test("a lock is valid from the attempt that acquired it", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const late: Step = (response) => {
    now = 9000;
    refuse("NO_LEADER")(response);
  };
  const { client } = await scripted(t, late, answer('{"held":true,"session":1,"valid_ms":8000}'));
  await (await client.lock("a")).release();
});

test("a subscription that resumes skips its first result only if the state is the same", async (t) => {
  const sevens = (...ids: string[]) => ids.map((id) => `id: ${id}\ndata: {"chunk":7}\n\n`).join("");
  const end = "event: end\ndata: {}\n\n";
  const steps = [answer(sevens("a")), answer(sevens("a")), answer(sevens("b") + end)];
  const { client } = await scripted(t, ...steps);
  assert.deepEqual(await collect(client.entity(Probe, "a").counts()), [7, 7]);
});

const event = (id: string, more = "") => `id: ${id}\ndata: {"chunk":"${id}"${more}}\n\n`;
const LOST = 'event: error\ndata: {"reason":"WORKER_LOST","executed":"UNKNOWN"}\n\n';

test("events resume behind the last id, and report a reply that starts over", async (t) => {
  const over = `${event("x", ',"first":true')}event: end\ndata: {}\n\n`;
  const steps = [answer(event("a")), answer(event("b") + LOST), answer(over)];
  const { client, seen } = await scripted(t, ...steps);
  const all = await collect(events(client.entity(Probe, "a").spell("")));
  assert.deepEqual(
    all.map(({ value, first }) => `${value} ${String(first)}`),
    ["a true", "b false", "x true"],
  );
  assert.deepEqual(
    seen.map(({ lastId }) => lastId),
    [undefined, "a", "b"],
  );
  assert.equal(new Set(seen.map(({ query }) => query.get("id"))).size, 1);
});

test("an interrupted stream is unknown without events, after a refusal and at its timeout", async (t) => {
  const lost = answer(event("a") + LOST);
  const { client, seen } = await scripted(
    t,
    lost,
    lost,
    refuse("NOT_FOUND"),
    ...Array<Step>(50).fill(lost),
  );
  const spell = (timeoutMs?: number) => client.entity(Probe, "a", { timeoutMs }).spell("");
  await assert.rejects(collect(spell()), { reason: "WORKER_LOST", executed: "unknown" });
  assert.equal(seen.length, 1);
  await assert.rejects(collect(events(spell())), { reason: "NOT_FOUND", executed: "unknown" });
  await assert.rejects(collect(events(spell(300))), { reason: "WORKER_LOST", executed: "unknown" });
});

test("streams tell the sidecar of their last death, and end when it says so", async (t) => {
  const at = "1798441200000";
  const died = LOST.replace("}", `,"worker_died_ms":${at}}`);
  const ends = [died, LOST, LOST.replace("WORKER_LOST", "HANDLER_FAILED")];
  const steps = ends.map((end) => answer(event("a") + end));
  const { client, seen } = await scripted(t, ...steps, ...steps);
  const fatal = { reason: "HANDLER_FAILED", executed: "unknown" };
  await assert.rejects(collect(client.entity(Probe, "a").counts()), fatal);
  await assert.rejects(collect(events(client.entity(Probe, "a").spell(""))), fatal);
  assert.deepEqual(
    seen.map(({ diedMs }) => diedMs),
    [undefined, at, at, undefined, at, at],
  );
});

test("events are not resumed after shedding", async (t) => {
  const { client, seen } = await scripted(t, refuse("DEADLINE_EXCEEDED"));
  const spelled = collect(events(client.entity(Probe, "a").spell("")));
  await assert.rejects(spelled, { reason: "DEADLINE_EXCEEDED", executed: "no" });
  assert.equal(seen.length, 1);
});

test("a lock is released at the end of its block, and takes Temporal's durations", async (t) => {
  const paths: string[] = [];
  const url = await listen(t, (request, response) => {
    paths.push(request.url ?? "");
    response.end('{"held":true,"session":7,"token":1,"valid_ms":60000}');
  });
  const [client, minute] = [new Client(url), Temporal.Duration.from({ minutes: 1 })];
  await assert.rejects(async () => {
    await using lock = await client.lock("a", { ttlMs: minute });
    assert.ok(lock.held && (await client.holder("a", { timeoutMs: minute })));
    throw new RangeError();
  }, RangeError);
  assert.match(paths[0] ?? "", /acquire.*ttl_ms=60000/);
  assert.match(paths.at(-1) ?? "", /release.*session=7/);
});
