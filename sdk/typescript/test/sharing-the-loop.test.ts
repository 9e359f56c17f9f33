// Calls, reminders, tells and streams share the event loop. Time is virtual: only methods take any.
// tests/overload/test_sharing_the_loop.py has the same table for Python.

import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { IncomingMessage, type ServerResponse } from "node:http";
import { Socket } from "node:net";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { entity, handler } from "../src/index.js";
import { AS_HOST } from "./support.js";

const WORK_MS = [0, 20, 100];
const [BACKLOG_MS, ARRIVING_MS, EMPTY_STEPS, EMPTY_MS] = [6_000, 600, 24, 0.05];
const [CALLERS, BATCH_LINES, DUE_LINES] = [3, 64, 12];

/** Some work, and the times at which its steps ran and were answered. */
interface Group {
  name: string;
  workMs: number;
  count: number;
  ran: number[];
  answered: number[];
}

let nowMs = 0;
performance.now = () => nowMs; // a mock would record each of the many calls
const groups = new Map<string, Group>();

function compute(name: string): number {
  const group = groups.get(name);
  assert.ok(group);
  return group.ran.push((nowMs += group.workMs || EMPTY_MS));
}

const listener = handler(
  entity("Tenant", {
    state: {},
    turns: {
      work: (c) => compute(c.key),
      async *generate(c, count: number) {
        for (let n = 0; n < count; n++) yield await Promise.resolve(compute(c.key));
      },
      async report(c, count: number) {
        for (let n = 0; n < count; n++) await nextIteration(compute(c.key));
      },
    },
  }),
);

/** Sends a request in the next iteration, as the host would, and resolves when it is answered. */
async function post(group: Group, lineCount: number, fields: object): Promise<void> {
  const line = { kind: "Tenant", key: group.name, args: [], state: null, version: 1, now_ms: 0 };
  const lines = Array.from({ length: lineCount }, (_, n) =>
    JSON.stringify({ n, ...line, timeout_ms: 600_000, ...fields }),
  );
  await nextIteration();
  await new Promise<void>((resolve) => {
    const write = (text: string) => {
      assert.doesNotMatch(text, /failed|refused/);
      return group.answered.push(...text.split("\n").flatMap((each) => (each ? [nowMs] : [])));
    };
    const end = (text: string) => resolve(void write(text));
    const route = { method: "POST", url: "/parti/turns", headers: AS_HOST };
    const request = Object.assign(new IncomingMessage(new Socket()), route);
    const response = Object.assign(new EventEmitter(), { setHeader: () => 0, write, end });
    listener(request, response as unknown as ServerResponse);
    request.emit("data", Buffer.from(lines.join("\n")));
    request.emit("end");
  });
}

/** Each source runs all steps of a group. */
const SOURCES = {
  async calls(group: Group) {
    let left = group.count;
    const keepCalling = async () => {
      while (left-- > 0) await post(group, 1, { method: "work" });
    };
    await Promise.all(Array.from({ length: CALLERS }, keepCalling));
  },
  async "batches of calls"(group: Group) {
    for (let left = group.count; left > 0; left -= BATCH_LINES) {
      await post(group, Math.min(left, BATCH_LINES), { method: "work" });
    }
  },
  /** The host sends both in the same way: in small requests, without waiting for answers. */
  async "reminders and tells"(group: Group) {
    const requests = [];
    for (let left = group.count; left > 0; left -= DUE_LINES) {
      requests.push(post(group, Math.min(left, DUE_LINES), { method: "work", due: true }));
      await nextIteration();
    }
    await Promise.all(requests);
  },
  "a stream": (group: Group) => post(group, 1, { method: "generate", args: [group.count] }),
  "a long turn": (group: Group) => post(group, 1, { method: "report", args: [group.count] }),
};
type Source = keyof typeof SOURCES;

function newGroup(name: string, workMs: number, totalMs: number): Group {
  const count = workMs ? totalMs / workMs : EMPTY_STEPS;
  const group = { name, workMs, count, ran: [], answered: [] };
  groups.set(name, group);
  return group;
}

/** Returns the longest time from the end of a step to its answer. */
function longestWaitMs({ ran, answered }: Group): number {
  return Math.max(...ran.map((atMs, n) => (answered[n] ?? NaN) - atMs));
}

/** Lets the second work arrive during a backlog of the first, and checks that both progress. */
async function check(first: Source, firstMs: number, second: Source, secondMs: number) {
  const backlog = newGroup("first", firstMs, BACKLOG_MS);
  const arriving = newGroup("second", secondMs, ARRIVING_MS);
  const running = SOURCES[first](backlog);
  while (firstMs && backlog.ran.length * firstMs < 500) await nextIteration();
  const fromMs = nowMs;
  await SOURCES[second](arriving);
  const untilMs = nowMs;
  backlog.workMs = 0;
  await running;
  assert.deepEqual([backlog.ran.length, arriving.ran.length], [backlog.count, arriving.count]);
  if (first === "reminders and tells" && second === first) return; // they run oldest first

  assert.ok(untilMs - fromMs < 4_500, `the second took ${untilMs - fromMs} ms`);
  const meanwhile = [fromMs, ...backlog.ran.filter((atMs) => fromMs < atMs && atMs < untilMs)];
  if ((backlog.ran.at(-1) ?? 0) >= untilMs) meanwhile.push(untilMs);
  const gapMs = Math.max(...meanwhile.map((atMs, n) => atMs - (meanwhile[n - 1] ?? atMs)));
  assert.ok(gapMs < 1_000, `the first stood still for ${gapMs} ms`);
  if (second === "a long turn") return;
  const waitMs = longestWaitMs(arriving);
  assert.ok(waitMs < 1_000, `an answer waited for ${waitMs} ms`);
}

const cases = (Object.keys(SOURCES) as Source[]).flatMap((source) =>
  WORK_MS.map((workMs) => [source, workMs] as const),
);
for (const first of cases) {
  for (const second of cases) {
    test(`${second.join(" of ")} ms beside ${first.join(" of ")} ms`, () =>
      check(...first, ...second));
  }
}

const batches = (group: Group) => SOURCES["batches of calls"](group);
const due = (group: Group) => SOURCES["reminders and tells"](group);

test("the slices of several batches do not grow", async () => {
  const all = ["a", "b", "c"].map((name) => newGroup(name, 20, 1_200));
  await Promise.all(all.map(batches));
  for (const group of all) assert.ok(longestWaitMs(group) <= 200, `${longestWaitMs(group)} ms`);
});

test("reminders get about half of the time beside several batches", async () => {
  const running = ["a", "b", "c"].map((name) => batches(newGroup(name, 100, 6_000)));
  const fromMs = nowMs;
  await due(newGroup("due", 20, 2_000));
  assert.ok(nowMs - fromMs < 6_000, `${nowMs - fromMs} ms`);
  await Promise.all(running);
});

test("a pause has enough iterations to accept many connections", async () => {
  const backlog = newGroup("due", 100, 1_200);
  const running = due(backlog);
  for (let n = 0; n < 100; n++) await nextIteration();
  assert.ok(backlog.ran.length <= 2, `${backlog.ran.length} reminders ran`);
  await running;
});

test("empty tells do not pause", async () => {
  const [tells, report] = [newGroup("due", 0, 0), newGroup("report", 20, 1_000)];
  const running = SOURCES["a long turn"](report);
  await post(tells, 4_000, { method: "work", due: true });
  // The first ones may use up a slice that earlier tests have begun.
  const tookMs = (tells.ran.at(-1) ?? NaN) - (tells.ran[1_000] ?? NaN);
  assert.ok(tookMs <= 3_000 * EMPTY_MS, `${tookMs} ms`);
  await running;
});

test("the rest of a long slice is not kept for later reminders", async () => {
  const running = SOURCES["a long turn"](newGroup("report", 1_000, 5_000));
  await Promise.all([running, due(newGroup("first", 100, 200))]);
  const later = newGroup("later", 100, 1_200);
  await due(later);
  assert.ok(longestWaitMs(later) <= 100, `${longestWaitMs(later)} ms`);
});

test("a new tell, which holds its entity's lock, does not wait for a whole backlog", async () => {
  const backlog = newGroup("backlog", 20, 6_000);
  const running = due(backlog);
  for (let n = 0; n < 100; n++) await nextIteration();
  const fromMs = nowMs;
  await post(newGroup("new", 0, 0), 1, { method: "work", due: true });
  const tookMs = nowMs - fromMs;
  await running;
  assert.ok(tookMs < 1_000, `${tookMs} ms`);
});
