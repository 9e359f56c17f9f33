// Logs, resumable turns, turn ids and headers: in a sandbox, or in the cluster at PARTI_TEST_URL.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type CallOptions, Client, events } from "../src/index.js";
import { Sandbox } from "../src/testing.js";
import { Journal, LOSSY } from "./kinds.js";
import { captureLog, collect } from "./support.js";

const url = process.env.PARTI_TEST_URL;
const caller = url ? new Client(url) : new Sandbox(Journal);
const TRACE = { traceparent: `00-${"1".repeat(32)}-${"2".repeat(16)}-00`, baggage: "a=b" };

function fresh() {
  const key = randomUUID();
  const using = (options?: CallOptions | string) => caller.entity(Journal, key, options);
  return { key, journal: using(), using };
}

test("a turn reads the saved entries together with its own", async () => {
  const { journal } = fresh();
  const value = { big: 1e21, text: "é\0\n🍎", none: null };
  assert.deepEqual(await journal.write("a", value, null), [0, 1, 2]);
  const reads = await journal.steps(["append", "d"], ["read", -2], ["read", 1, 1], ["read", 4]);
  assert.deepEqual(reads, [3, [null, "d"], [value], []]);
  assert.deepEqual(await journal.page(-9), ["a", value, null, "d"]);
  assert.deepEqual(await journal.page(0, 0), []);
});

test("a failed or repeated turn appends nothing, and a shared method cannot append", async () => {
  const { journal, using } = fresh();
  await assert.rejects(journal.steps(["append", "lost"], ["fail"]), { code: "Failed" });
  assert.deepEqual([await using("id").write("a"), await using("id").write("a")], [[0], [0]]);
  await assert.rejects(journal.change(), /only a running turn can use append of Journal\.lines/);
  assert.deepEqual(await journal.page(0), ["a"]);
});

test("dropping entries keeps the positions, and wrong positions are refused", async () => {
  const { journal } = fresh();
  await journal.write("a", "b");
  await journal.steps(["append", "c"], ["append", "d"], ["drop", 3], ["drop", 1]);
  assert.deepEqual(await journal.steps(["bounds"], ["read", -9]), [[3, 4], ["d"]]);
  for (const start of [2, 5, 3.5]) {
    await assert.rejects(journal.page(start), /Journal\.lines from .*is 3, and its end is 4/);
  }
  await assert.rejects(journal.page(3, -1), /cannot read -1 entries/);
  assert.match(String(await journal.steps(["drop", 5])), /before 5: Journal\.lines ends at 4/);
});

test("deleting the state empties the logs, also if the turn then writes", async () => {
  const { journal } = fresh();
  await journal.write("a", "b");
  await journal.steps(["append", "c"], ["drop", 1], ["erase"], ["open"], ["append", "d"]);
  assert.deepEqual(await journal.steps(["bounds"], ["read", 0]), [[0, 1], ["d"]]);
  assert.deepEqual([await journal.stale(), await journal.page(0)], [["d"], ["new"]]);
  await journal.steps(["erase"]);
  assert.deepEqual(await journal.page(0), []);
});

test("a lossy entry is refused by name, and nothing of its batch is added", async () => {
  const steps = Object.keys(LOSSY).map((name): [string, string] => ["lose", name]);
  const results = await fresh().journal.steps(...steps, ["bounds"]);
  for (const [index, [, words]] of Object.values(LOSSY).entries()) {
    assert.match(String(results[index]), /Journal\.lines\[1\]\.deep/);
    assert.match(String(results[index]), words);
  }
  assert.deepEqual(results.at(-1), [0, 0]);
});

test("an entry, a turn and a read have limits", async () => {
  const { journal } = fresh();
  const MB = 1_000_000;
  const [entry, , turn] = await journal.steps(
    ["fill", 1, 1 << 20],
    ["fill", 9, MB],
    ["fill", 8, MB],
  );
  assert.match(String(entry), /entry Journal\.lines\[0\] has 1048578 bytes, the limit is 1048576/);
  assert.match(String(turn), /cannot append to Journal\.lines: .* 16777216 bytes/);
  const [, read, page] = await journal.steps(
    ["fill", 8, MB],
    ["count", 0],
    ["count", 8],
    ["erase"],
  );
  assert.match(String(read), /read of Journal\.lines exceeds 16777216 bytes/);
  assert.equal(page, 9);
});

test("a subscription sees appends, and resumes behind an event", async () => {
  const { journal } = fresh();
  const ends = events(journal.end());
  await ends.next();
  await journal.write("a");
  const { value: event } = await ends.next();
  await ends.return();
  assert.deepEqual([event?.value, event?.first], [1, false]);
  const resumed = events(journal.end(), { after: event?.id });
  const [next] = await Promise.all([resumed.next(), sleep(100).then(() => journal.write("b"))]);
  await resumed.return();
  assert.equal(next.value?.value, 2);
});

test("a resumable turn continues without its reader, who resumes behind an event", async () => {
  const { journal, using } = fresh();
  const read = async (after?: string) => {
    const all = await collect(events(using("id").say("a b c"), { after }));
    return all.map(({ value, first }) => (first ? `first ${value}` : value));
  };
  const left = events(using("id").say("a b c"));
  const { value: event } = await left.next();
  await left.return();
  assert.deepEqual(await journal.write("next"), [2]);
  assert.deepEqual([event?.first, await read(event?.id)], [true, ["b", "c"]]);
  for (const after of [undefined, "2-0123456789abcdef", "9-0123456789abcdef", "é\n"]) {
    assert.deepEqual(await read(after), ["first a", "b", "c"]);
  }
  assert.deepEqual(await journal.page(0), ["begun", "a b c", "next"]);
});

test("cancelling a resumable turn rolls it back, and runs onCancel once", async () => {
  const { key, journal, using } = fresh();
  const left = events(using("id").say("a b hmm"));
  const { value: event } = await left.next();
  await left.return();
  const resumed = events(using("id").say("a b hmm"), { after: event?.id });
  assert.equal((await resumed.next()).value?.value, "b");
  const cancels = [1, 2].map(() => caller.cancel(Journal, key, "say", "id"));
  assert.deepEqual(await Promise.all(cancels), [true, true]);
  assert.deepEqual(await journal.page(0), ["A,B of a b hmm"]);
  await assert.rejects(resumed.next(), { code: "Cancelled" });
});

test("an onCancel that throws keeps nothing, and none runs for a turn that never began", async (t) => {
  const [{ key, journal, using }, log] = [fresh(), captureLog(t)];
  const words = using("id").say("bad hmm");
  await words.next();
  assert.equal(await caller.cancel(Journal, key, "say", "id"), true);
  await assert.rejects(words.next(), { code: "Cancelled" });
  assert.equal(await caller.cancel(Journal, key, "say", "early"), true);
  await assert.rejects(using("early").say("a").next(), { code: "Cancelled" });
  assert.deepEqual(await journal.page(0), []);
  if (!url) assert.match(log.join(), /Journal\.say:onCancel failed/);
});

test("all attempts of a call have one turn id, and other calls have others", async () => {
  const { using } = fresh();
  const ids: unknown[] = [];
  for (const call of [using("a"), using("a"), using("b"), fresh().using("a")]) {
    await call
      .reveal()
      .catch((error: unknown) => ids.push(/turn ([0-9a-f]{32})/.exec(String(error))?.[1]));
  }
  assert.deepEqual([ids[0] === ids[1], new Set(ids).size], [true, 3]);
});

test("a method reads its headers, and only the trace reaches tells and nested calls", async () => {
  const { journal, using } = fresh();
  const traced = using({ headers: { Tenant_ID: " é%\n", ...TRACE } });
  assert.deepEqual(await traced.headers(), { tenant_id: " é%\n", ...TRACE });
  assert.deepEqual(
    [await traced.nestedHeaders(), await journal.headers()],
    [{ own: "1", ...TRACE }, {}],
  );
  await traced.forward();
  if (caller instanceof Sandbox) await caller.advance();
  for (let tries = 1000; tries && (await journal.notes()).length < 2; tries--) await sleep(30);
  const notes = await journal.notes();
  assert.deepEqual(new Set(notes.map(({ headers }) => headers)), new Set([{}, TRACE]));
  assert.equal(new Set(notes.map(({ turnId }) => turnId)).size, 2);
  await assert.rejects(using({ headers: { n: 1 as never } }).headers(), /the header n/);
});
