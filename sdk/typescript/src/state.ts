/**
 * Reads and writes the state of an entity so that versions of its code can run side by side: a
 * field that the saved state lacks gets its default, and a field that this code does not declare
 * is kept. A state that would not be read back as it was written is refused.
 *
 * A schema declares fields exactly. Plain defaults do not: a nested object may also be a map or one
 * variant of a union, so its undeclared fields count as the application's own, unless the host knows
 * a release that declares them. A key that it lacks may be a new field or a deleted entry, so a turn
 * that deletes one records that under `REMOVED_KEY`.
 */

import { drop, type Places, placesOfDefaults, placesOfSchema } from "./places.js";
import { isSchema, pathName, type Schema } from "./schema.js";
import type { Fields, Loaded, Losses, Path, Warn } from "./schema-state.js";
import { objectsIn } from "./schema-state.js";
import { define, loadWithSchema, parsed, UNREAD, upgradeWithSchema } from "./schema-state.js";
import { changedStateToJson, isPlainObject, stateToJson, stringify } from "./values.js";

/** The declared state of a kind. */
export interface Shape {
  /** The state of a new entity, as JSON. */
  defaults: string;
  /** The top-level fields. A schema shows only those that have a default. */
  fields: string[];
  places: Places;
  /** The defaults, unless the state has a schema. */
  plain?: Fields;
  /** Why the state must hold no item, if the kind's helper functions cannot be read. */
  itemsRefused?: string;
  load: (saved: Fields | null, warn: Warn) => Loaded;
  /** Returns the saved state as `convert` returns it, without what the new version has dropped. */
  upgrade: (saved: Fields, convert: (saved: Fields) => Fields) => Fields;
}

/** The field of a saved state that lists the paths of nested defaults that turns have deleted. */
const REMOVED_KEY = "~parti.removed";

const DEFAULTED =
  "is missing from the saved state, and gets its default. That is right for a new field. If it " +
  "is an entry of a map that parti 0.3 or another language deleted, give the state a schema";
const REMOVED =
  "is saved, although state does not declare the field. If newer code owns it, declare it " +
  "in that code's state, or give the state a schema";
const USE_SCHEMA = "give the state a schema, or raise version and convert it in upgrade";

/** Returns the shape that the `state` of a definition declares. */
export function shapeOf(state: object, kind: string): Shape {
  if (isSchema(state)) return schemaShape(state, kind);
  if (!isPlainObject(state)) throw new TypeError(`the state of ${kind} must be a plain object`);
  return plainShape(state);
}

function plainShape(given: Fields): Shape {
  const json = stateToJson(given);
  const [defaults, declared] = [JSON.parse(json) as Fields, new Set(Object.keys(given))];
  const places = placesOfDefaults(given);
  const load: Shape["load"] = (stored, warn) => {
    const [saved, deleted] = splitRemoved(stored);
    const state = { ...(JSON.parse(json) as Fields), ...saved };
    const extras: Path[] = [];
    const holders: Nested[] = [];
    visitNested(defaults, state, [], ({ object, path, missing, undeclared }, inner) => {
      if (undeclared.length) holders.push({ object, path, missing, undeclared });
      extras.push(...undeclared.slice(0, 1).map((key) => [...path, key]));
      for (const key of missing) {
        if (deleted.some((each) => isSamePath(each, [...path, key]))) continue;
        if (!undeclared.length) {
          define(object, key, copyOf(inner[key]));
          warn(pathName("state", [...path, key]), DEFAULTED);
        } else {
          const other = pathName("state", [...path, ...undeclared.slice(0, 1)]);
          const cause = "gets no default, because the saved object has the undeclared";
          warn(pathName("state", [...path, key]), cause, `${other}: ${USE_SCHEMA}`);
        }
      }
    });
    // A state without declared fields is a map.
    const unknown = declared.size ? Object.keys(state).filter((key) => !declared.has(key)) : [];
    for (const key of unknown) warn(`state.${key}`, UNREAD);
    const unread = trackReads(state, unknown);
    const save = (left: Fields, losses?: Losses) => {
      requireDeclared(defaults, left);
      const kept = [...unread].filter((k) => Object.hasOwn(state, k) && !Object.hasOwn(left, k));
      const read = unknown.filter((key) => !unread.has(key) && !Object.hasOwn(left, key));
      const removed = extras.filter((path) => valueAt(left, path) === undefined);
      for (const path of [...read.map((key) => [key]), ...removed]) {
        warn(`the removal of ${pathName("state", path)}`, REMOVED);
      }
      const entries = kept.map((key): [string, unknown] => [key, saved[key]]);
      const paths = removedPaths(defaults, left, deleted);
      if (paths.length) entries.push([REMOVED_KEY, paths]);
      const whole = entries.length ? { ...left, ...Object.fromEntries(entries) } : left;
      const text = changedStateToJson(whole); // which refuses a cycle
      if (losses) noteReplaced(holders, left, places, losses);
      return text;
    };
    return { state, save };
  };
  const upgrade: Shape["upgrade"] = (stored, convert) => {
    const [saved, deleted] = splitRemoved(stored);
    return { ...convert(saved), ...(deleted.length ? { [REMOVED_KEY]: deleted } : {}) };
  };
  return { defaults: json, fields: [...declared], places, plain: defaults, load, upgrade };
}

/** Notes the undeclared fields of the objects that have left a state for another without them. */
function noteReplaced(holders: Nested[], left: Fields, places: Places, { drops }: Losses): void {
  let present: Set<Fields> | undefined;
  for (const { object, path, undeclared } of holders) {
    const [successor, place] = [valueAt(left, path), path.join(".")];
    if (successor === object || !isPlainObject(successor)) continue;
    const isLost = (key: string) =>
      has(object, key) && !Object.hasOwn(successor, key) && !places.get(place)?.has(key);
    const lost = undeclared.filter(isLost).map((key) => [key, object[key]] as const);
    if (lost.length && !(present ??= objectsIn(left)).has(object)) {
      drop(drops, place, Object.fromEntries(lost));
    }
  }
}

/** Returns the application's own fields of a saved state, and the paths under `REMOVED_KEY`. */
function splitRemoved(stored: Fields | null): [saved: Fields, deleted: Path[]] {
  if (!stored || !Object.hasOwn(stored, REMOVED_KEY)) return [stored ?? {}, []];
  const { [REMOVED_KEY]: deleted, ...saved } = stored;
  return [saved, Array.isArray(deleted) ? (deleted.filter(Array.isArray) as Path[]) : []];
}

/** Returns the paths that must get no default when a state is read, with the earlier ones. */
function removedPaths(defaults: Fields, state: Fields, earlier: Path[]): Path[] {
  const paths = earlier.filter((path) => valueAt(state, path) === undefined);
  visitNested(defaults, state, [], ({ path: outer, missing, undeclared }) => {
    for (const path of undeclared.length ? [] : missing.map((key) => [...outer, key])) {
      if (!paths.some((each) => isSamePath(each, path))) paths.push(path);
    }
  });
  return paths;
}

function isSamePath(a: Path, b: Path): boolean {
  return a.length === b.length && a.every((step, index) => step === b[index]);
}

/** Throws if the next turn would not read the top-level fields as this turn has left them. */
function requireDeclared(defaults: Fields, state: Fields): void {
  const missing = Object.keys(defaults).find((key) => state[key] === undefined);
  if (missing !== undefined) {
    const remedy = "use null, or give the state a schema";
    throw new TypeError(`state.${missing} is undefined and would get its default: ${remedy}`);
  }
  if (Object.hasOwn(state, REMOVED_KEY)) throw new TypeError(`state.${REMOVED_KEY} is reserved`);
}

interface Nested {
  object: Fields;
  path: Path;
  missing: string[];
  undeclared: string[];
}

/** Visits each object inside a state whose default is an object with fields. */
function visitNested(
  defaults: Fields,
  state: Fields,
  outer: Path,
  visit: (nested: Nested, defaults: Fields) => void,
): void {
  for (const [key, inner] of Object.entries(defaults)) {
    const object = state[key];
    if (!isPlainObject(inner) || !isPlainObject(object) || !Object.keys(inner).length) continue;
    const path = [...outer, key];
    const missing = Object.keys(inner).filter((each) => !has(object, each));
    const undeclared = Object.keys(object).filter((k) => has(object, k) && !has(inner, k));
    visit({ object, path, missing, undeclared }, inner);
    visitNested(inner, object, path, visit);
  }
}

/**
 * Returns the keys that the method has not used so far. A new state that lacks such a key comes
 * from code that does not know it; after `const { coupon, ...rest } = c.state` the code does.
 */
function trackReads(state: Fields, keys: string[]): Set<string> {
  const unread = new Set(keys);
  for (const key of keys) {
    let value = state[key];
    Object.defineProperty(state, key, {
      get: () => (unread.delete(key), value),
      set: (next: unknown) => void (unread.delete(key), (value = next)),
    });
  }
  return unread;
}

function schemaShape(schema: Schema, kind: string): Shape {
  const defaults = parsed(schema, {}, `the default of ${kind}'s state`);
  const places = placesOfSchema(schema);
  return {
    defaults: stringify(defaults),
    fields: Object.keys(defaults),
    places,
    load: (saved, warn) => loadWithSchema(schema, places, splitRemoved(saved)[0], warn),
    upgrade: (saved, convert) => upgradeWithSchema(schema, splitRemoved(saved)[0], convert),
  };
}

function valueAt(value: unknown, path: Path): unknown {
  return path.reduce((at, k) => (isPlainObject(at) && has(at, k) ? at[k] : undefined), value);
}

function has(object: Fields, key: string | number): boolean {
  return Object.hasOwn(object, key) && object[key] !== undefined;
}

function copyOf(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value));
}
