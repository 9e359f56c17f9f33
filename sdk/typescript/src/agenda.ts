/** The reminders and tells that a sandbox has saved. */

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { parseCron } from "./cron.js";
import type { Headers } from "./headers.js";
import { Heap } from "./heap.js";
import type { Answer, ReminderLine, TellLine } from "./protocol.js";

const RETRY_MS = 1000;
const RETRY_DOUBLINGS = 9;

/** A saved reminder or tell. */
export interface Due extends TellLine {
  name: string;
  /** Random. Together with `atMs`, it identifies a turn across its attempts. */
  nonce: string;
  headers?: Headers;
  /** The scheduled time. Retries do not change it, so a period does not drift. */
  atMs: number;
  retryAtMs: number;
  failures: number;
  isRunning?: boolean;
  /** Counts the rows in the order in which they were saved. */
  order: number;
  /** Its place in a heap. Any other that names this row is outdated. */
  place?: Place;
  /** For a tell: its sender and receiver, and the tells between them before and after this one. */
  sequence?: string;
  before?: Due;
  after?: Due;
  /** The method and the period or cron schedule of a reminder. */
  schedule?: string;
  /** In `Changes`: the saved reminder that keeps its time, and gets the arguments of this one. */
  revises?: Due;
  /** Returns how many runs were missed until `nowMs`, and the time of the next one. */
  tick?: (atMs: number, nowMs: number) => [missed: number, nextMs: number];
}

interface Place {
  atMs: number;
  row: Due;
}

/** Rows to set, and names of rows to delete. */
export type Changes = Map<string, Due | undefined>;

export class Agenda {
  readonly #rows = new Map<string, Due>();
  /** The newest tell of each sequence. */
  readonly #last = new Map<string, Due>();
  /** The names of the rows that each entity runs. */
  readonly #names = new Map<string, Set<string>>();
  /** The rows that may run: those at whose time the clock stops, and the periodic ones. */
  readonly #stops = new Heap<Place>();
  readonly #ticks = new Heap<Place>();
  #tells = 0;
  #saved = 0;

  /** Returns the changes that a turn asks for. Throws if one of its reminders is invalid. */
  plan(kind: string, key: string, answer: Answer, nowMs: number, trace: Headers): Changes {
    const changes: Changes = new Map();
    const fresh = () => ({ retryAtMs: 0, failures: 0, order: 0, nonce: randomUUID() });
    for (const name of answer.erased ? this.#namesOf({ kind, key }) : []) {
      changes.set(name, undefined);
    }
    for (const reminder of answer.reminders ?? []) {
      const { method, args = [] } = reminder;
      const name = JSON.stringify([kind, key, reminder.name ?? method]);
      const old = changes.has(name) ? changes.get(name) : this.#rows.get(name);
      const differs = old && !isDeepStrictEqual([old.method, old.args], [method, args]);
      if (reminder.name === undefined && differs && !old.isRunning) {
        const remedy = "give each its own name, or cancel the first to replace it";
        throw new Error(
          `the reminder ${kind}.${method} is already set with other arguments: ${remedy}`,
        );
      }
      const cron = reminder.cron?.trim().split(/\s+/);
      const schedule = JSON.stringify([method, reminder.every_ms, cron, reminder.timezone]);
      if (old?.schedule === schedule && reminder.at_ms === undefined) {
        changes.set(name, { ...old, args, revises: this.has(old) ? old : old.revises });
        continue;
      }
      const row = method && {
        kind,
        key,
        name,
        method,
        args,
        schedule,
        ...fresh(),
        ...times(reminder, nowMs),
      };
      changes.set(name, row || undefined);
    }
    for (const tell of answer.tells ?? []) {
      const name = String(this.#tells++);
      const sequence = JSON.stringify([kind, key, tell.kind, tell.key]);
      changes.set(name, { ...tell, name, sequence, atMs: nowMs, headers: trace, ...fresh() });
    }
    return changes;
  }

  apply(changes: Changes): void {
    for (const [name, row] of changes) {
      if (row?.revises) {
        row.revises.args = row.args;
        continue;
      }
      this.#delete(name);
      if (!row) continue;
      row.order = this.#saved++;
      this.#rows.set(name, row);
      this.#namesOf(row).add(name);
      if (row.sequence) {
        row.before = this.#last.get(row.sequence);
        if (row.before) row.before.after = row;
        this.#last.set(row.sequence, row);
      }
      this.#schedule(row);
    }
  }

  /** Returns the rows that are due, oldest first, except the tells behind one that is not. */
  due(nowMs: number): Due[] {
    const due: Due[] = [];
    for (const heap of [this.#stops, this.#ticks]) {
      for (let first; (first = this.#first(heap)) && first.atMs <= nowMs;) {
        due.push(first.row);
        heap.removeFirst();
      }
    }
    for (const row of due) this.#schedule(row);
    // This loop also visits the rows that it adds.
    for (const { after } of due) {
      if (after && this.has(after) && nextMs(after) <= nowMs) due.push(after);
    }
    return due.sort(byTime);
  }

  /** Returns the earliest time of a one-time reminder, a tell or a retry. */
  nextOnceMs(): number {
    return this.#first(this.#stops)?.atMs ?? Infinity;
  }

  /** Returns whether a row still exists, and no earlier tell of its sequence does. */
  mayRun(row: Due): boolean {
    return this.has(row) && !(row.before && this.has(row.before));
  }

  /** Returns whether a row has been neither replaced nor cancelled. */
  has(row: Due): boolean {
    return this.#rows.get(row.name) === row;
  }

  /** Deletes a row that has run, or moves it to its next time, unless its turn has replaced it. */
  finish(row: Due, nextMs: number | undefined): void {
    if (!this.has(row)) return;
    if (nextMs === undefined) this.#delete(row.name);
    else {
      const next = { ...row, atMs: nextMs, failures: 0 };
      this.#rows.set(row.name, next);
      this.#schedule(next);
    }
  }

  /** Delays a row that has failed. */
  postpone(row: Due, nowMs: number, pauseMs?: number): void {
    row.retryAtMs = nowMs + (pauseMs ?? RETRY_MS << Math.min(row.failures, RETRY_DOUBLINGS));
    row.failures++;
    this.#schedule(row);
  }

  #delete(name: string): void {
    const row = this.#rows.get(name);
    if (!row) return;
    this.#rows.delete(name);
    this.#namesOf(row).delete(name);
    if (row.after) this.#schedule(row.after);
  }

  #namesOf({ kind, key }: Pick<Due, "kind" | "key">): Set<string> {
    const entity = JSON.stringify([kind, key]);
    const names = this.#names.get(entity) ?? new Set();
    this.#names.set(entity, names);
    return names;
  }

  /** Gives a row a new place in its heap, if it may run. */
  #schedule(row: Due): void {
    if (!this.mayRun(row)) return;
    row.place = { atMs: nextMs(row), row };
    (row.tick && !row.failures ? this.#ticks : this.#stops).push(row.place);
  }

  /** Returns the earliest place of a heap, after removing the outdated ones before it. */
  #first(heap: Heap<Place>): Place | undefined {
    for (let first; (first = heap.first);) {
      if (first.row.place === first && this.has(first.row)) return first;
      heap.removeFirst();
    }
    return undefined;
  }
}

function nextMs(row: Due): number {
  return Math.max(row.atMs, row.retryAtMs);
}

function byTime(a: Due, b: Due): number {
  return a.atMs - b.atMs || a.order - b.order;
}

function times(reminder: ReminderLine, nowMs: number): Pick<Due, "atMs" | "tick"> {
  const { cron, timezone = "", every_ms: everyMs = 0, at_ms: atMs = nowMs + everyMs } = reminder;
  if (cron !== undefined) {
    const next = parseCron(cron, timezone);
    const tick: Due["tick"] = (dueMs, untilMs) => {
      let missed = 0;
      for (let at = next(dueMs); at <= untilMs && missed < 1000; at = next(at)) missed++;
      return [missed, next(untilMs)];
    };
    return { atMs: next(nowMs), tick };
  }
  if (!everyMs) return { atMs };
  const tick: Due["tick"] = (dueMs, untilMs) => {
    const missed = Math.floor((untilMs - dueMs) / everyMs);
    return [missed, dueMs + (missed + 1) * everyMs];
  };
  return { atMs, tick };
}
