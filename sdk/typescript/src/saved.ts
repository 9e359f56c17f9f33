/** The state and the logs of an entity in a sandbox, under the rules of the entity host. */

import type { Code } from "./entity.js";
import type { Answer, Entry, Line } from "./protocol.js";

interface SavedLog {
  first: number;
  end: number;
  /** By position, with those that were dropped. Later versions of the log only add to it. */
  entries: Entry[];
  /** The version of the last code that declared the log and saved the entity. */
  version: number;
}

/** A saved entity. It is replaced and never changed, so a running method has a consistent view. */
export interface Saved extends Pick<Line, "state" | "version"> {
  logs: ReadonlyMap<string, SavedLog>;
}

/** Returns why code must not run on an entity with these logs, if there is a reason. */
export function obstacleOf({ logs }: Saved, kind: string, code: Code): string | undefined {
  for (const [name, { version }] of logs) {
    if (version > code.version) {
      const own = `this code has version ${code.version}`;
      return `the log ${kind}.${name} was saved as version ${version}, and ${own}`;
    }
    if (version === code.version && !code.logs.has(name)) {
      return `this code does not declare the log ${kind}.${name}: raise version to remove it`;
    }
  }
  return undefined;
}

/** Returns the entity after the arrays of its state that the code declares as logs have moved. */
export function withListsAsLogs(saved: Saved, kind: string, code: Code): Saved {
  const fields = Object.entries(saved.state ?? {});
  const lists = fields.filter(([name]) => code.logs.has(name));
  if (!lists.length) return saved;
  const logs = new Map(saved.logs);
  for (const [name, list] of lists) {
    if (list !== null && !Array.isArray(list)) {
      const remedy = "give the log another name";
      throw new TypeError(`${kind}.${name} is a log, but its saved value is not a list: ${remedy}`);
    }
    if (list?.length) logs.set(name, extended(logs.get(name), list, saved.version, code));
  }
  const state = Object.fromEntries(fields.filter(([name]) => !code.logs.has(name)));
  return { ...saved, state, logs };
}

/** Returns the entity after a turn. Throws if the host would refuse the turn's answer. */
export function afterTurn(saved: Saved, answer: Answer, code: Code): Saved {
  const { state = null, deleted, append = {}, drop_before: firsts = {} } = answer;
  const clash = Object.keys(state ?? {}).find((name) => code.logs.has(name));
  if (clash) throw new TypeError(`the state has the field ${clash}, which is the name of a log`);
  const logs = new Map(deleted ? [] : saved.logs);
  for (const [name, values] of Object.entries(append)) {
    logs.set(name, extended(logs.get(name), values, code.version, code));
  }
  for (const [name, each] of logs) {
    const first = Object.hasOwn(firsts, name) ? Number(firsts[name]) : each.first;
    if (code.logs.has(name)) logs.set(name, { ...each, first, version: code.version });
  }
  return { state, version: code.version, logs };
}

/** Returns the fields of a request line that describe the entity. */
export function lineFields(saved: Saved, code: Code): Pick<Line, "state" | "version" | "logs"> {
  const bounds = [...code.logs.keys()].map((name) => {
    const { first = 0, end = 0 } = saved.logs.get(name) ?? {};
    return [name, { first, end }] as const;
  });
  const version = saved.state ? saved.version : code.version;
  return { state: saved.state, version, logs: Object.fromEntries(bounds) };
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
