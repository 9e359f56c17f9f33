// The client against the cluster at PARTI_TEST_URL, whose worker is tests/sdks/echo.py.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { request } from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../src/index.js";
import { collect, listen } from "./support.js";

const url = process.env.PARTI_TEST_URL;
const needed = { skip: !url && "PARTI_TEST_URL is not set" };
const connect = () => new Client(url);
const BINARY = Buffer.from([0xff, 0, 0x20]);

test("send carries keys, bytes and headers", needed, async () => {
  const client = connect();
  const headers = { "x(y)_z": " é%+\n" };
  const reply = await client.send("../a b+é", "describe", { headers, idempotent: true });
  assert.deepEqual(JSON.parse(reply.data.toString()), [
    "../a b+é",
    reply.partition,
    reply.epoch,
    headers,
  ]);
  const { data, partition } = await client.send({ partition: 3 }, BINARY);
  assert.deepEqual([data, partition], [BINARY, 3]);
  await assert.rejects(client.send("a", "fail"), { reason: "HANDLER_FAILED", executed: "yes" });
  await assert.rejects(client.send({ partition: 999 }, ""), {
    reason: "BAD_PARTITION",
    executed: "no",
  });
});

test("a streamed reply ends, fails, or is cancelled", needed, async () => {
  const [client, key] = [connect(), randomUUID()];
  const chunks = await collect(client.stream(key, Buffer.from([0x61, 0x2c, 0xff])));
  assert.deepEqual(chunks, [Buffer.from("a"), Buffer.from([0xff])]);
  const before: Buffer[] = [];
  await assert.rejects(collect(client.stream(key, "a,fail"), before), { reason: "HANDLER_FAILED" });
  assert.equal(before.length, 1);
  const endless = client.stream(key, "a,hang", { timeoutMs: 600_000 });
  await endless.next();
  await endless.return();
  // The next message of the key waits until the handler has ended.
  assert.equal(String((await client.send(key, "b", { timeoutMs: 30_000 })).data), "b");
});

test("keys are read, written and deleted", needed, async () => {
  const { store } = connect();
  const key = Buffer.concat([Buffer.from(`../${randomUUID()}+`), BINARY]);
  assert.equal(await store.get(key), undefined);
  const created = await store.put(key, "", { ifRevision: 0 });
  await assert.rejects(store.put(key, "b", { ifRevision: 0 }), { reason: "CONFLICT" });
  const revision = await store.put(key, BINARY, { ifRevision: created });
  const entry = { key: String(key), rawKey: key, value: BINARY, revision, created };
  assert.deepEqual([await store.get(key), await store.get(key, { stale: true })], [entry, entry]);
  assert.deepEqual((await store.range(key)).entries, [entry]);
  await assert.rejects(store.delete(key, { ifRevision: created }), { reason: "CONFLICT" });
  assert.deepEqual([await store.delete(key), await store.delete(key)], [true, false]);
});

test("a range is read page by page", needed, async () => {
  const [{ store }, prefix] = [connect(), randomUUID()];
  for (const name of "abc") await store.put(prefix + name, Buffer.alloc(600_000, name));
  const names = async (options = {}) =>
    (await store.range(prefix, options)).entries.map(({ key }) => key.at(-1)).join("");
  assert.deepEqual([await names(), await names({ after: `${prefix}a`, limit: 1 })], ["abc", "b"]);
});

test("a transaction takes one branch", needed, async () => {
  const [{ store }, key] = [connect(), randomUUID()];
  const claim = () =>
    store.txn({
      compare: [{ key, revision: 0 }],
      then: [{ op: "put", key, value: BINARY }],
      otherwise: [{ op: "get", key }],
    });
  const [first, second] = [await claim(), await claim()];
  assert.deepEqual([first.succeeded, second.succeeded], [true, false]);
  assert.deepEqual(second.results, [{ found: true, value: BINARY, revision: first.revision }]);
  const compare = [{ key, value: BINARY }, { key, relation: "greater", created: 0 } as const];
  assert.ok((await store.txn({ compare, then: [{ op: "delete", key }] })).succeeded);
  assert.equal(await store.get(key), undefined);
});

test("a watch sees changes from now on, or after a revision", needed, async () => {
  const [{ store }, key] = [connect(), randomUUID()];
  const stop = new AbortController();
  const { revision: after } = await store.range(key);
  const live = await store.watch(key, { signal: stop.signal });
  await store.put(key, BINARY);
  await store.delete(key);
  for (const watch of [live, await store.watch(key, { after, signal: stop.signal })]) {
    const changes = [(await watch.next()).value, (await watch.next()).value];
    assert.deepEqual(
      changes.map((each) => [each?.key, each?.value]),
      [
        [key, BINARY],
        [key, undefined],
      ],
    );
  }
  const waiting = live.next();
  stop.abort();
  await assert.rejects(waiting, { name: "AbortError" });
});

test("an election has one leader, and a candidate can give up", needed, async () => {
  const [client, name] = [connect(), randomUUID()];
  const leaders = client.observe(name);
  assert.equal((await leaders.next()).value, undefined);
  const first = await client.elect(name, "one");
  const leader = { token: first.token, value: Buffer.from("one") };
  assert.deepEqual([await client.holder(name), (await leaders.next()).value], [leader, leader]);
  assert.equal(await client.tryLock(name), undefined);
  const impatient = client.lock(name, { ttlMs: 60_000, signal: AbortSignal.timeout(100) });
  await assert.rejects(impatient, { name: "TimeoutError" });
  await first.release();
  assert.throws(() => first.token, { name: "LockLost" });
  // The candidate that gave up has left the queue.
  const second = await client.tryLock(name);
  assert.ok(second && second.token > leader.token);
  await Promise.all([second.release(), leaders.return(undefined)]);
  assert.equal(await client.withLock(name, (lock) => lock.held), true);
});

test("a lock's signal fires before the next holder begins", needed, async (t) => {
  const name = randomUUID();
  let cut = false;
  const proxy = await listen(t, (incoming, response) => {
    if (cut) return;
    const { method, headers, url: path = "" } = incoming;
    const outgoing = request(`${url ?? ""}${path}`, { method, headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 500, answer.headers));
      if (path.includes("renew")) answer.on("end", () => (cut = true));
    });
    incoming.pipe(outgoing);
  });
  const first = await new Client(proxy).lock(name, { ttlMs: 3000 });
  const { token } = first;
  const lost = once(first.signal, "abort");
  const second = await connect().lock(name);
  await sleep(1); // lets timers run that were due while this process was not scheduled
  assert.ok(first.signal.aborted && !first.held && second.token > token);
  cut = false;
  await assert.rejects(first.release(), { name: "LockLost" });
  assert.equal((await connect().holder(name))?.token, second.token);
  await Promise.all([lost, second.release()]);
});
