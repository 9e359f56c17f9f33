/**
 * Reads and writes the state of an entity so that versions of its code can run side by side: a
 * field that the saved state lacks gets its default, and a field that this code does not declare
 * is kept. A state that would not be read back as it was written is refused.
 *
 * A schema declares fields exactly. Plain defaults do not: a nested object may also be a map or one
 * variant of a union, so its undeclared fields count as the application's own. A key that it lacks
 * may be a new field or a deleted entry, so a turn that deletes one records that under `REMOVED_KEY`.
 */

import { isSchema, pathName, type Schema, validated } from "./schema.js";
import { isPlainObject, stringify, toJson } from "./values.js";

type Fields = Record<string, unknown>;
type Path = (string | number)[];

/** Receives the name of a saved field and what happens to it. */
export type Warn = (field: string, problem: string) => void;

/** The state of one run of a method. */
export interface Loaded {
  state: Fields;
  /** Returns the JSON to save for the state that a turn leaves. Throws if it would lose data. */
  save: (state: Fields) => string;
}

/** The declared state of a kind. */
export interface Shape {
  /** The state of a new entity, as JSON. */
  defaults: string;
  load: (saved: Fields | null, warn: Warn) => Loaded;
  /** Returns the saved state as `convert` returns it, without what the new version has dropped. */
  upgrade: (saved: Fields, convert: (saved: Fields) => Fields) => Fields;
}

/** The field of a saved state that lists the paths of nested defaults that turns have deleted. */
const REMOVED_KEY = "~parti.removed";

const DEFAULTED =
  "is missing from the saved state, and gets its default. That is right for a new field. If it " +
  "is an entry of a map that parti 0.3 or another language deleted, give the state a schema";
const UNREAD =
  "is saved, but this code does not read it. It is kept; if it was renamed, raise version and " +
  "convert it in upgrade, and if it is optional, declare it in state";
const REMOVED =
  "is saved, although state does not declare the field. If newer code owns it, give the state " +
  "a schema, which keeps it";
const USE_SCHEMA = "give the state a schema, or raise version and convert it in upgrade";

/** Returns the shape that the `state` of a definition declares. */
export function shapeOf(state: object, kind: string): Shape {
  if (isSchema(state)) return schemaShape(state, kind);
  if (!isPlainObject(state)) throw new TypeError(`the state of ${kind} must be a plain object`);
  return plainShape(state);
}

function plainShape(given: Fields): Shape {
  const json = toJson(given, "state");
  const [defaults, declared] = [JSON.parse(json) as Fields, new Set(Object.keys(given))];
  const load: Shape["load"] = (stored, warn) => {
    const [saved, deleted] = splitRemoved(stored);
    const state = { ...(JSON.parse(json) as Fields), ...saved };
    const extras: Path[] = [];
    visitNested(defaults, state, [], ({ object, path, missing, undeclared }, inner) => {
      extras.push(...undeclared.slice(0, 1).map((key) => [...path, key]));
      for (const key of missing) {
        if (deleted.some((each) => isSamePath(each, [...path, key]))) continue;
        if (!undeclared.length) {
          define(object, key, copyOf(inner[key]));
          warn(pathName("state", [...path, key]), DEFAULTED);
        } else {
          const other = pathName("state", [...path, ...undeclared.slice(0, 1)]);
          const cause = `gets no default, because the saved object has the undeclared ${other}`;
          warn(pathName("state", [...path, key]), `${cause}: ${USE_SCHEMA}`);
        }
      }
    });
    // A state without declared fields is a map.
    const unknown = declared.size ? Object.keys(state).filter((key) => !declared.has(key)) : [];
    for (const key of unknown) warn(`state.${key}`, UNREAD);
    const unread = trackReads(state, unknown);
    const save = (left: Fields) => {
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
      return toJson(entries.length ? { ...left, ...Object.fromEntries(entries) } : left, "state");
    };
    return { state, save };
  };
  const upgrade: Shape["upgrade"] = (stored, convert) => {
    const [saved, deleted] = splitRemoved(stored);
    return { ...convert(saved), ...(deleted.length ? { [REMOVED_KEY]: deleted } : {}) };
  };
  return { defaults: json, load, upgrade };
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

/** A saved field that a schema has left out of its output. */
interface Unknown {
  /** The object of the loaded state to which the field belongs. */
  holder: Fields;
  path: Path;
  key: string;
  value: unknown;
}

function schemaShape(schema: Schema, kind: string): Shape {
  // The copy keeps entities from sharing the objects that a schema has as defaults.
  const parse = (saved: unknown, name: string) => {
    const output = validated(schema, saved, name);
    if (!isPlainObject(output)) throw new TypeError(`the state of ${kind} must be a plain object`);
    return JSON.parse(toJson(output, name)) as Fields;
  };
  const defaults = stringify(parse({}, `the default of ${kind}'s state`));
  const read = (saved: Fields, name: string) => {
    const state = parse(saved, name);
    const unknown = [...findUnknown(saved, state, [])];
    for (const { holder, key, value } of unknown) define(holder, key, value);
    return { state, unknown };
  };
  const load: Shape["load"] = (saved, warn) => {
    const { state, unknown } = read(splitRemoved(saved)[0], "the saved state");
    const keepers = groupByField(unknown).map(([name, fields]) => {
      warn(name, UNREAD);
      return keeper(state, name, fields);
    });
    const save = (left: Fields) => {
      for (const keep of keepers) keep(left);
      const json = toJson(left, "state");
      const again = read(JSON.parse(json) as Fields, "state").state;
      const changed = firstDifference(JSON.parse(json), again, []);
      if (!changed) return json;
      const remedy = "save a value that the schema puts out unchanged";
      throw new TypeError(`${pathName("state", changed)} would be read differently: ${remedy}`);
    };
    return { state, save };
  };
  const upgrade: Shape["upgrade"] = (saved, convert) =>
    parse(convert(splitRemoved(saved)[0]), "the upgraded state");
  return { defaults, load, upgrade };
}

function* findUnknown(saved: unknown, read: unknown, path: Path): Generator<Unknown> {
  if (Array.isArray(saved) && Array.isArray(read)) {
    for (const [n, item] of saved.entries()) yield* findUnknown(item, read[n], [...path, n]);
  } else if (isPlainObject(saved) && isPlainObject(read)) {
    for (const [key, value] of Object.entries(saved)) {
      if (!Object.hasOwn(read, key)) yield { holder: read, path, key, value };
      else if (typeof value === "object") yield* findUnknown(value, read[key], [...path, key]);
    }
  }
}

/** Groups the same field of all items of an array, under a name such as `state.items[].note`. */
function groupByField(unknown: Unknown[]): [string, Unknown[]][] {
  const groups = new Map<string, Unknown[]>();
  for (const field of unknown) {
    const name = pathName("state", [...field.path, field.key]).replace(/\[\d+\]/g, "[]");
    if (!groups.get(name)?.push(field)) groups.set(name, [field]);
  }
  return [...groups];
}

/**
 * Returns a function that puts an unknown field back into an object that a turn has replaced. An
 * item of an array has no identity, so it throws if a new item may have replaced one with the field.
 */
function keeper(loaded: Fields, name: string, fields: Unknown[]): (left: Fields) => void {
  const [{ path, key, value }] = fields as [Unknown];
  const before = new Set(objectsAt(loaded, path));
  return (left) => {
    const after = new Set(objectsAt(left, path));
    const lacking = [...after].filter((each) => !before.has(each) && !Object.hasOwn(each, key));
    if (path.every((step) => typeof step === "string")) {
      for (const object of lacking) define(object, key, value);
    } else if (lacking.length && fields.some(({ holder }) => !after.has(holder))) {
      if ([...after].filter((each) => Object.hasOwn(each, key)).length >= fields.length) return;
      const remedy = "change items in place, or raise version if the field was removed";
      throw new TypeError(`the turn would lose ${name}, which this code does not read: ${remedy}`);
    }
  };
}

/** Returns the objects at a path, where a number stands for every item of an array. */
function objectsAt(state: Fields, path: Path): Fields[] {
  const step = (value: unknown, key: string | number): unknown[] =>
    typeof key === "string" ? [valueAt(value, [key])] : Array.isArray(value) ? value : [];
  return path
    .reduce<unknown[]>((values, key) => values.flatMap((value) => step(value, key)), [state])
    .filter(isPlainObject);
}

function firstDifference(a: unknown, b: unknown, path: Path): Path | undefined {
  if (a === b) return undefined;
  if (!a || !b || typeof a !== "object" || typeof b !== "object") return path;
  if (Array.isArray(a) !== Array.isArray(b)) return path;
  for (const key of new Set([...Object.keys(a), ...Object.keys(b)])) {
    const inner = [...path, Array.isArray(a) ? Number(key) : key];
    const found = firstDifference((a as Fields)[key], (b as Fields)[key], inner);
    if (found) return found;
  }
  return undefined;
}

function valueAt(value: unknown, path: Path): unknown {
  return path.reduce((at, k) => (isPlainObject(at) && has(at, k) ? at[k] : undefined), value);
}

function has(object: Fields, key: string | number): boolean {
  return Object.hasOwn(object, key) && object[key] !== undefined;
}

/** Sets a field. An assignment would not create one named `__proto__`. */
function define(object: Fields, key: string, value: unknown): void {
  const options = { writable: true, enumerable: true, configurable: true };
  Object.defineProperty(object, key, { value, ...options });
}

function copyOf(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value));
}
