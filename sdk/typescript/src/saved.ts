/** The state, the logs and the maps of an entity in a sandbox, under the rules of the entity host. */

import { type Code, declaredAs } from "./entity.js";
import type { Answer, Entry, Line, Read } from "./protocol.js";
import { changedRows, entriesOf, readRows, type Rows } from "./saved-maps.js";
import { checkedMapKey, isPlainObject } from "./values.js";

interface SavedLog {
  first: number;
  end: number;
  /** By position, with those that were dropped. Later versions of the log only add to it. */
  entries: Entry[];
  /** The version of the last code that declared the log and saved the entity. */
  version: number;
}

interface SavedMap extends Pick<SavedLog, "version"> {
  rows: Rows;
  /** Counts the turns that have changed it. */
  changes: number;
}

/** A saved entity. It is replaced and never changed, so a running method has a consistent view. */
export interface Saved extends Pick<Line, "state" | "version"> {
  logs: ReadonlyMap<string, SavedLog>;
  maps: ReadonlyMap<string, SavedMap>;
}

export const UNSAVED: Saved = { state: null, version: 1, logs: new Map(), maps: new Map() };

/** Returns why code must wait for other code to serve an entity. Throws if waiting cannot help. */
export function obstacleOf(saved: Saved, kind: string, code: Code): string | undefined {
  for (const what of ["log", "map"] as const) {
    for (const [name, { version }] of saved[`${what}s`]) {
      const [title, declared] = [`${what} ${kind}.${name}`, declaredAs(code, name)];
      if (version > code.version) {
        const own = `this code has version ${code.version}`;
        return `the ${title} was saved as version ${version}, and ${own}`;
      }
      if (declared && declared !== what) {
        throw new TypeError(`the ${title} is now a ${declared}: give that another name`);
      }
      if (version === code.version && !declared) {
        return `this code does not declare the ${title}: raise version to remove it`;
      }
    }
  }
  return undefined;
}

/** Returns the entity after the fields that the code declares as logs or maps have moved there. */
export function withMovedFields(saved: Saved, kind: string, code: Code): Saved {
  const fields = Object.entries(saved.state ?? {});
  const moved = fields.filter(([name]) => declaredAs(code, name));
  if (!moved.length) return saved;
  const [logs, maps] = [new Map(saved.logs), new Map(saved.maps)];
  for (const [name, value] of moved.filter(([, each]) => each !== null)) {
    const what = declaredAs(code, name);
    if (what === "log" && Array.isArray(value)) {
      if (value.length) logs.set(name, extended(logs.get(name), value, saved.version, code));
    } else if (what === "map" && isPlainObject(value)) {
      const entries = entriesOf(value, saved.version).filter(({ key }) => checkedMapKey(key));
      const rows = changedRows([], entries, []);
      if (rows.length) maps.set(name, { rows, changes: 1, version: code.version });
    } else {
      const problem = `its saved value is not ${what === "log" ? "a list" : "an object"}`;
      throw new TypeError(`${kind}.${name} is a ${what}, but ${problem}: give it another name`);
    }
  }
  const state = Object.fromEntries(fields.filter(([name]) => !declaredAs(code, name)));
  return { ...saved, state, logs, maps };
}

/** Returns the entity after a turn. Throws if the host would refuse the turn's answer. */
export function afterTurn(saved: Saved, answer: Answer, code: Code): Saved {
  const { state = null, deleted, append = {}, drop_before: firsts = {} } = answer;
  for (const name of Object.keys(state ?? {})) {
    const what = declaredAs(code, name);
    if (what)
      throw new TypeError(`the state has the field ${name}, which is the name of a ${what}`);
  }
  const logs = new Map(deleted ? [] : saved.logs);
  for (const [name, values] of Object.entries(append)) {
    logs.set(name, extended(logs.get(name), values, code.version, code));
  }
  for (const [name, each] of logs) {
    const first = Object.hasOwn(firsts, name) ? Number(firsts[name]) : each.first;
    if (code.logs.has(name)) logs.set(name, { ...each, first, version: code.version });
  }
  return { state, version: code.version, logs, maps: mapsAfterTurn(saved, answer, code) };
}

function mapsAfterTurn(saved: Saved, answer: Answer, { maps: declared, version }: Code) {
  const maps = new Map(answer.deleted ? [] : saved.maps);
  const set = new Map(Object.entries(answer.set ?? {}));
  const deleted = new Map(Object.entries(answer.delete ?? {}));
  for (const name of answer.clear ?? []) maps.delete(name);
  for (const name of declared.keys()) {
    const old = maps.get(name);
    if (set.has(name) || (old && deleted.has(name))) {
      const entries = entriesOf(set.get(name) ?? {}, version);
      const rows = changedRows(old?.rows ?? [], entries, deleted.get(name) ?? []);
      maps.set(name, { rows, changes: (old?.changes ?? 0) + 1, version });
    } else if (old) maps.set(name, { ...old, version });
  }
  return maps;
}

/** Returns the fields of a request line that describe the entity. */
export function lineFields(saved: Saved, code: Code) {
  const bounds = [...code.logs.keys()].map((name) => {
    const { first = 0, end = 0 } = saved.logs.get(name) ?? {};
    return [name, { first, end }] as const;
  });
  const counts = [...code.maps.keys()].map(
    (name) => [name, { count: saved.maps.get(name)?.rows.length ?? 0 }] as const,
  );
  const version = saved.state ? saved.version : code.version;
  const [logs, maps] = [Object.fromEntries(bounds), Object.fromEntries(counts)];
  return { state: saved.state, version, logs, maps };
}

/** Returns the entries with which the host responds to a read. */
export function readEntries({ logs, maps }: Saved, read: Read): object[] {
  if ("map" in read) return readRows(maps.get(read.map)?.rows ?? [], read);
  return logs.get(read.log)?.entries.slice(read.start, read.start + read.limit) ?? [];
}

/** Returns a value that differs after each change of an entity. */
export function revisionOf({ state, logs, maps }: Saved): unknown {
  const bounds = [...logs].map(([name, { first, end }]) => [name, first, end]);
  return [state, bounds, [...maps].map(([name, { changes }]) => [name, changes])];
}

function extended(
  base: SavedLog | undefined,
  values: unknown[],
  version: number,
  code: Code,
): SavedLog {
  const { first = 0, end = 0, entries = [] } = base ?? {};
  for (const [index, value] of values.entries()) entries[end + index] = { version, value };
  return { first, end: end + values.length, entries, version: code.version };
}
