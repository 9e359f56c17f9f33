import assert from "node:assert/strict";
import { test } from "node:test";
import { Agenda, type Due } from "../src/agenda.js";
import type { Answer } from "../src/protocol.js";
import { randomBelow } from "./support.js";

/** The rules of an agenda, as a search through all rows in the order in which they were saved. */
function search(rows: Due[], nowMs: number): [due: Due[], nextOnceMs: number] {
  const timeOf = (row: Due) => Math.max(row.atMs, row.retryAtMs);
  const sequence = (row: Due) =>
    rows.slice(0, rows.indexOf(row)).filter((x) => x.sequence === row.sequence);
  const ahead = (row: Due) => (row.sequence ? sequence(row) : []);
  const due = rows.filter((row) => [...ahead(row), row].every((x) => timeOf(x) <= nowMs));
  const stops = rows.filter((row) => (!row.tick || row.failures) && !ahead(row).length);
  return [due.sort((a, b) => a.atMs - b.atMs), Math.min(...stops.map(timeOf))];
}

test("an agenda finds the rows that a search through all of them finds", () => {
  for (let seed = 1; seed <= 30; seed++) {
    const [below, agenda, rows] = [randomBelow(seed), new Agenda(), new Map<string, Due>()];
    const some = <T>(make: () => T) => Array.from({ length: below(3) }, make);
    for (let step = 0, nowMs = 0; step < 200; step++, nowMs += below(30) - 5) {
      const key = String(below(3));
      const answer: Answer = {
        erased: !below(15),
        tells: some(() => ({ kind: "A", method: "m", key: String(below(3)), args: [] })),
        reminders: some(() => ({
          name: String(below(8)),
          method: below(5) ? "m" : undefined,
          at_ms: nowMs + 10 * below(30),
          every_ms: 50 * below(2),
        })),
      };
      const changes = agenda.plan("A", key, answer, nowMs, {});
      agenda.apply(changes);
      for (const row of answer.erased ? rows.values() : []) {
        if (row.key === key) rows.delete(row.name);
      }
      for (const [name, row] of changes) {
        rows.delete(name);
        if (row) rows.set(name, { ...row });
      }
      const [due, [expected, stopMs]] = [agenda.due(nowMs), search([...rows.values()], nowMs)];
      assert.deepEqual(
        [due.map((row) => row.name), agenda.nextOnceMs()],
        [expected.map((row) => row.name), stopMs],
        `seed ${seed}, step ${step}`,
      );
      for (const row of due) {
        if (!agenda.mayRun(row) || !below(5)) continue;
        const nextMs = row.tick?.(row.atMs, nowMs)[1];
        if (below(4)) {
          agenda.finish(row, nextMs);
          if (nextMs === undefined) rows.delete(row.name);
          else rows.set(row.name, { ...row, atMs: nextMs, failures: 0 });
        } else {
          agenda.postpone(row, nowMs, 1 + below(60));
          rows.set(row.name, { ...row });
        }
      }
    }
  }
});
