/** The reminders and tells that a sandbox has saved. */

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { parseCron } from "./cron.js";
import type { Headers } from "./headers.js";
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
  /** For a tell: its sender and receiver, and the last tell between them before this one. */
  lane?: string;
  before?: Due;
  /** Returns how many runs were missed until `nowMs`, and the time of the next one. */
  tick?: (atMs: number, nowMs: number) => [missed: number, nextMs: number];
}

/** Rows to set, and names of rows to delete. */
export type Changes = Map<string, Due | undefined>;

export class Agenda {
  readonly #rows = new Map<string, Due>();
  /** The newest tell of each lane. */
  readonly #last = new Map<string, Due>();
  #tells = 0;

  /** Returns the changes that a turn asks for. Throws if one of its reminders is invalid. */
  plan(kind: string, key: string, answer: Answer, nowMs: number, trace: Headers): Changes {
    const changes: Changes = new Map();
    const fresh = () => ({ retryAtMs: 0, failures: 0, nonce: randomUUID() });
    for (const row of answer.erased ? this.#rows.values() : []) {
      if (row.kind === kind && row.key === key) changes.set(row.name, undefined);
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
      const row = method && {
        kind,
        key,
        name,
        method,
        args,
        ...fresh(),
        ...times(reminder, nowMs),
      };
      changes.set(name, row || undefined);
    }
    for (const tell of answer.tells ?? []) {
      const name = String(this.#tells++);
      const lane = JSON.stringify([kind, key, tell.kind, tell.key]);
      changes.set(name, { ...tell, name, lane, atMs: nowMs, headers: trace, ...fresh() });
    }
    return changes;
  }

  apply(changes: Changes): void {
    for (const [name, row] of changes) {
      this.#rows.delete(name);
      if (row) this.#rows.set(name, row);
      if (!row?.lane) continue;
      row.before = this.#last.get(row.lane);
      this.#last.set(row.lane, row);
    }
  }

  /** Returns the rows that are due, oldest first, except the tells behind one that is not. */
  due(nowMs: number): Due[] {
    const due = new Set<Due>();
    for (const row of this.#rows.values()) {
      const isHeld = row.before && this.has(row.before) && !due.has(row.before);
      if (nextMs(row) <= nowMs && !isHeld) due.add(row);
    }
    return [...due].sort(byTime);
  }

  /** Returns the earliest time of a one-time reminder, a tell or a retry. */
  nextOnceMs(): number {
    const once = [...this.#rows.values()].filter((x) => (!x.tick || x.failures) && this.mayRun(x));
    return once.reduce((earliest, row) => Math.min(earliest, nextMs(row)), Infinity);
  }

  /** Returns whether a row still exists, and no earlier tell of its lane does. */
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
    if (nextMs === undefined) this.#rows.delete(row.name);
    else this.#rows.set(row.name, { ...row, atMs: nextMs, failures: 0 });
  }

  /** Delays a row that has failed. */
  postpone(row: Due, nowMs: number, pauseMs?: number): void {
    row.retryAtMs = nowMs + (pauseMs ?? RETRY_MS << Math.min(row.failures, RETRY_DOUBLINGS));
    row.failures++;
  }
}

function nextMs(row: Due): number {
  return Math.max(row.atMs, row.retryAtMs);
}

function byTime(a: Due, b: Due): number {
  return a.atMs - b.atMs;
}

function times(reminder: ReminderLine, nowMs: number): Pick<Due, "atMs" | "tick"> {
  const { cron, timezone = "", at_ms: atMs = nowMs, every_ms: everyMs } = reminder;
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
