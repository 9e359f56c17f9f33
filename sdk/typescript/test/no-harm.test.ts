// The pool under the cases of tests/overload/cases.py, which describes them, in virtual time.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Pool } from "../src/pool.js";

type Caller = Record<"timeout_ms" | "window" | "batch" | "kept", number> &
  Record<"at_ms" | "work_ms", number[]>;
type Case = Record<"slots" | "useful" | "from_ms" | "until_ms", number> & {
  name: string;
  callers: Caller[];
};

const path = process.env.PARTI_TEST_OVERLOAD_CASES ?? "../../tests/overload/cases.json";
/** The ends of all sleeps. The clock jumps to the next, but at most 20 ms for the pool's timers. */
const due = new Set<number>();

function sleep(ms: number): Promise<void> {
  due.add(Date.now() + ms);
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Returns whether a request is answered in time. */
async function request(pool: Pool, workMs: number, timeoutMs: number): Promise<boolean> {
  const deadline = Date.now() + timeoutMs;
  if (!pool.take("a") && !(await pool.wait("a", deadline))) return false;
  const leftMs = deadline - Date.now();
  if (workMs) await sleep(Math.min(workMs, leftMs));
  pool.release("a", timeoutMs, leftMs, workMs > leftMs);
  return workMs <= leftMs;
}

for (const each of JSON.parse(readFileSync(path, "utf8")) as Case[]) {
  test(`the pool does no harm: ${each.name}, ${each.slots} slots`, async (t) => {
    t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
    t.mock.method(performance, "now", Date.now);
    const pool = new Pool(2 * each.slots); // a target gets half of the connections
    const seen = { lost: 0, usefulMs: 0, callers: each.callers.length };
    const play = async ({ timeout_ms, window, batch, kept, at_ms, work_ms }: Caller) => {
      const open = new Set<Promise<void>>();
      for (const [n, workMs] of work_ms.entries()) {
        const pauseMs = (at_ms[n] ?? 0) - Date.now();
        if (pauseMs > 0) await sleep(pauseMs);
        while (n % batch === 0 && open.size > window - batch) await Promise.race(open);
        const call: Promise<void> = request(pool, workMs, timeout_ms).then((answered) => {
          const began = Math.max(Date.now() - workMs, each.from_ms);
          if (answered) seen.usefulMs += Math.max(0, Math.min(Date.now(), each.until_ms) - began);
          else if (n >= work_ms.length - kept) seen.lost++;
          open.delete(call);
        });
        open.add(call);
      }
      await Promise.all(open);
      seen.callers--;
    };
    const playing = each.callers.map(play);
    while (seen.callers) {
      await setImmediate();
      const next = Math.min(Date.now() + 20, ...due);
      due.delete(next);
      t.mock.timers.tick(next - Date.now());
    }
    await Promise.all(playing);
    assert.equal(seen.lost, 0);
    const capacityMs = each.slots * (each.until_ms - each.from_ms);
    assert.ok(seen.usefulMs >= each.useful * capacityMs, `${seen.usefulMs} of ${capacityMs} ms`);
  });
}
