/**
 * The state of a kind that has a schema. Saving it keeps what the schema does not show:
 *
 * - A saved field that the schema leaves out is put back as a property of its object. So it follows
 *   the object through moves and copies, and never passes to another object.
 * - A saved value that the schema replaces, as a fallback does, is saved again unless the turn
 *   changes it. The object notes it under `REPLACED`, which a spread copies too.
 */

import { drop, type Drops, locate, type Places } from "./places.js";
import { issuePaths, pathName, type Schema, validated } from "./schema.js";
import { changedStateToJson, isPlainObject, isStateData, REPLACED, stateToJson } from "./values.js";
import { stringify, toJson } from "./values.js";

export type Fields = Record<string, unknown>;
export type Path = (string | number)[];

/** Receives the name of a saved field and what happens to it. Only `detail` may quote data. */
export type Warn = (field: string, problem: string, detail?: string) => void;

/** The state of one run of a method. */
export interface Loaded {
  state: Fields;
  /** Returns the JSON to save for the state that a turn leaves. Throws if it would be changed. */
  save: (state: Fields, losses?: Losses) => string;
}

/** The saved fields that a turn drops. The host decides whether they hold anything. */
export interface Losses {
  drops: Drops;
  /** Set if the turn must not be saved unless all of them are known to have their defaults. */
  refusal?: string;
  /** The values of maps, to which the turn may have moved objects with their fields. */
  inMaps?: unknown[];
}

export const UNREAD =
  "is saved, but this code does not read it. It is kept; if it was renamed, raise version and " +
  "convert it in upgrade, and if it is optional, declare it in state";
const KEPT =
  "is read as another value by the schema. The saved value stays until a turn changes it";
const REFUSED =
  "If its type has changed, raise version and convert it in upgrade. If a refinement refuses it, " +
  "such as one that depends on the time, move that check from the schema into a method";

/** A call would lose data that this code does not read. Newer code can run it. */
export class NeedsNewerCode extends TypeError {
  constructor(
    message: string,
    /** The saved field that a method would lose, after it has run. */
    readonly lost?: Fields,
  ) {
    super(message);
  }
}

function overwritten({ name, key, given }: Kept): NeedsNewerCode {
  const cause = `it changes ${name}, which the schema reads as another value than the saved one`;
  const message = `the turn is not saved, because ${cause}: deploy code that reads it`;
  return new NeedsNewerCode(message, { [key]: given });
}

/** A field of an object that a schema has left out or replaced. */
interface Difference {
  /** The object of the schema's output. */
  holder: Fields;
  /** The object of the schema's input. */
  source: Fields;
  name: string;
  key: string;
  given: unknown;
  isUnknown: boolean;
}

type Kept = Pick<Difference, "name" | "key" | "given">;

/** By key: the saved value, and the JSON of the value that the code got for it. */
type Replaced = ReadonlyMap<string, { name: string; given: unknown; shown: string }>;
type Marked = Fields & { [REPLACED]?: Replaced };

/** Returns a schema's output as JSON data, which shares no object with the schema's defaults. */
export function parsed(schema: Schema, saved: unknown, name: string): Fields {
  const output = validated(schema, saved, name);
  if (!isPlainObject(output)) throw new TypeError(`${name} must be a plain object`);
  return JSON.parse(stateToJson(output, name)) as Fields;
}

/** Returns the state for saved fields. */
export function loadWithSchema(schema: Schema, places: Places, saved: Fields, warn: Warn): Loaded {
  const { state, differences, input } = readSaved(schema, saved, "the saved state");
  const replaced = differences.filter(({ isUnknown }) => !isUnknown);
  for (const { name, isUnknown } of differences) warn(name, isUnknown ? UNREAD : KEPT);
  const assigned: Kept[] = [];
  for (const difference of replaced) mark(difference, assigned);
  const before = differences.length ? objectsIn(state) : undefined;
  const save = (left: Marked, losses: Losses = { drops: new Map() }) => {
    if (left !== state) keepTopLevel(state, left, differences);
    const json = changedStateToJson(left);
    if (!differences.length && isReadAs(left, schema, json)) return json;
    if (assigned[0] !== undefined) throw overwritten(assigned[0]);
    const moved = objectsIn(losses.inMaps);
    const nested = differences.filter(
      ({ holder, isUnknown }) => holder !== state && !(isUnknown && moved.has(holder)),
    );
    const lost = before ? withReplacedObject(nested, before, objectsIn(left)) : [];
    const located = lost.length ? locate(input, places) : undefined;
    for (const { source, name, key, given, isUnknown } of lost) {
      const refusal =
        `the turn is not saved, because it replaces the object with ${name}, which this code does ` +
        "not read: deploy code that reads it, or change the object or copy it with { ...object }";
      if (!isUnknown) throw new NeedsNewerCode(refusal, { [key]: given });
      losses.refusal ??= refusal;
      drop(losses.drops, located?.get(source) ?? "*", { [key]: given });
    }
    const differenceAfter = (text: string) =>
      firstDifference(JSON.parse(json), read(schema, JSON.parse(text), "state").state);
    if (replaced.length) {
      const restored = stringify(withSavedValues(left));
      if (succeeds(() => !differenceAfter(restored))) return restored;
    }
    const changed = differenceAfter(json);
    if (!changed && replaced[0]) throw overwritten(replaced[0]);
    if (!changed) return json;
    const remedy = "save a value that the schema puts out unchanged";
    throw new TypeError(`${pathName("state", changed)} would be read differently: ${remedy}`);
  };
  return { state, save };
}

/** Returns whether a schema puts out exactly the state for its JSON, which is the usual case. */
function isReadAs(state: Fields, schema: Schema, json: string): boolean {
  const output = validated(schema, JSON.parse(json), "state");
  return isStateData(output) && !firstDifference(state, output);
}

/**
 * Returns the saved form of a converted state. What `convert` has left alone stays as it was saved.
 * The state itself, and each object that it has changed, lose the fields that the schema lacks.
 */
export function upgradeWithSchema(
  schema: Schema,
  saved: Fields,
  convert: (saved: Fields) => Fields,
): Fields {
  const before = new Set(
    [...objectsIn(saved)].flatMap((x) => [x, ...Object.values(x)].map(stringify)),
  );
  const wasSaved = (value: unknown) => succeeds(() => before.has(toJson(value, "state")));
  const { state, differences } = readSaved(schema, convert(saved), "the upgraded state");
  for (const { holder, source, key, given, isUnknown } of differences) {
    if (isUnknown && (holder === state || !wasSaved(source))) Reflect.deleteProperty(holder, key);
    if (!isUnknown && wasSaved(given)) define(holder, key, given);
  }
  return state;
}

/** Returns the name of a field that the output of its schema lacks, such as `args[0].note`. */
export function droppedArgument(given: unknown[], output: unknown[], name: string) {
  const differences = given.flatMap((each, n) => compare(each, output[n], `${name}[${n}]`));
  return differences.find(({ isUnknown }) => isUnknown)?.name;
}

/** Reads a saved state. Go saves an empty slice or map as `null`, which a schema may refuse. */
function readSaved(schema: Schema, saved: Fields, name: string): ReturnType<typeof read> {
  try {
    return read(schema, saved, name);
  } catch (error) {
    const copy = structuredClone(saved);
    const nulls = issuePaths(schema, copy).flatMap((path) => {
      const holder = path
        .slice(0, -1)
        .reduce<unknown>((at, k) => (at as Fields | null | undefined)?.[k as string], copy);
      const key = path.at(-1) as string;
      return (holder as Fields | null | undefined)?.[key] === null ? [{ holder, key, path }] : [];
    });
    for (const { holder, key } of nulls) define(holder as Fields, key, []);
    const refused = new Set(issuePaths(schema, copy).map((path) => pathName("", path)));
    for (const { holder, key, path } of nulls) {
      if (refused.has(pathName("", path))) define(holder as Fields, key, {});
    }
    const isRefused = issuePaths(schema, copy).length > 0;
    if (isRefused && error instanceof TypeError) {
      throw new TypeError(`${error.message}. ${REFUSED}`, { cause: error });
    }
    if (isRefused || !nulls.length) throw error;
    return read(schema, copy, name);
  }
}

function read(schema: Schema, saved: unknown, name: string) {
  const state = parsed(schema, saved, name);
  const differences = compare(saved, state, "state");
  for (const { holder, key, given, isUnknown } of differences) {
    if (isUnknown) define(holder, key, given);
  }
  return { state, differences, input: saved };
}

/** Adds the fields that differ in a schema's output to `all`. An array's items have one name. */
function compare(
  input: unknown,
  output: unknown,
  outer: string,
  all: Difference[] = [],
): Difference[] {
  if (Array.isArray(input) && Array.isArray(output)) {
    const name = `${outer}[]`;
    for (let n = 0; n < input.length; n++) compare(input[n], output[n], name, all);
  } else if (isPlainObject(input) && isPlainObject(output)) {
    for (const key of Object.keys(input)) {
      const given = input[key];
      const isUnknown = !Object.hasOwn(output, key);
      if (!isUnknown && given === output[key]) continue;
      const name = `${outer}.${key}`;
      const isWhole = isUnknown || isReplaced(given, output[key]);
      const inner = isWhole ? [] : compare(given, output[key], name);
      if (isWhole || (Array.isArray(given) && isReordered(inner))) {
        all.push({ holder: output, source: input, name, key, given, isUnknown });
      } else for (const each of inner) all.push(each);
    }
  }
  return all;
}

/** Returns whether a value has moved to another item, so that an index does not identify an item. */
function isReordered(differences: Difference[]): boolean {
  const changed = differences.filter((x) => !x.isUnknown && typeof x.given !== "object");
  if (changed.length < 2) return false;
  const shown = new Map<string, Set<unknown>>();
  for (const { holder, name, key } of changed) {
    shown.set(name, (shown.get(name) ?? new Set()).add(holder[key]));
  }
  return changed.some(({ name, given }) => shown.get(name)?.has(given));
}

/** Returns whether two values differ in more than the fields of their objects. */
function isReplaced(a: unknown, b: unknown): boolean {
  if (a === b || (isPlainObject(a) && isPlainObject(b))) return false;
  if (!Array.isArray(a) || !Array.isArray(b) || a.length !== b.length) return true;
  return a.some((item, index) => isReplaced(item, b[index]));
}

/**
 * Notes a replaced value at its object, until any value is assigned, even the fallback itself. A
 * new list or object may be derived from the replaced one, so it is added to `assigned`.
 */
function mark({ holder, name, key, given }: Difference, assigned: Kept[]): void {
  const [marked, value] = [holder as Marked, holder[key]];
  marked[REPLACED] = new Map(marked[REPLACED]).set(key, { name, given, shown: stringify(value) });
  const set = (next: unknown) => {
    if (value && typeof value === "object") assigned.push({ name, key, given });
    marked[REPLACED] = new Map([...(marked[REPLACED] ?? [])].filter(([each]) => each !== key));
    define(holder, key, next);
  };
  Object.defineProperty(holder, key, { get: () => value, set });
}

/** Gives a state that a turn has assigned what the loaded one has kept: both are the one entity. */
function keepTopLevel(loaded: Marked, left: Marked, differences: Difference[]): void {
  for (const { holder, key, given, isUnknown } of differences) {
    if (isUnknown && holder === loaded && !Object.hasOwn(left, key)) define(left, key, given);
  }
  if (loaded[REPLACED]) left[REPLACED] ??= loaded[REPLACED];
}

/** Returns a copy that has the saved form of each replaced value that the turn has left alone. */
function withSavedValues(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withSavedValues);
  if (!isPlainObject(value)) return value;
  const entries = Object.entries(value).map(([key, part]) => {
    const replaced = (value as Marked)[REPLACED]?.get(key);
    if (replaced && part !== undefined && stringify(part) === replaced.shown) {
      return [key, replaced.given];
    }
    if (replaced && Array.isArray(part) && Array.isArray(replaced.given)) {
      const given: unknown[] = replaced.given;
      if (stringify(part.slice(0, given.length)) === replaced.shown) {
        return [key, given.concat(withSavedValues(part.slice(given.length)))];
      }
    }
    if (replaced && part && typeof part === "object") throw overwritten({ ...replaced, key });
    return [key, withSavedValues(part)];
  });
  return Object.fromEntries(entries);
}

/** Returns the kept data of the objects that a turn has dropped, if it has made one without it. */
function withReplacedObject(kept: Difference[], before: Set<Fields>, after: Set<Fields>) {
  const made: Marked[] = [...after].filter((each) => !before.has(each));
  const unclaimed = new Map<string, Set<Marked>>(); // by key: the copies that stand for no original
  return kept.filter(({ holder, key, given, isUnknown }) => {
    if (after.has(holder)) return false;
    const has = (each: Marked) => (isUnknown ? Object.hasOwn(each, key) : each[REPLACED]?.has(key));
    const copies = unclaimed.get(key) ?? new Set(made.filter(has));
    unclaimed.set(key, copies);
    const isCopy = (x: Marked) => (isUnknown ? x[key] : x[REPLACED]?.get(key)?.given) === given;
    const copy = find(copies, isCopy);
    if (copy && copies.delete(copy)) return false;
    const resembles = (each: Fields) => Object.keys(each).some((k) => Object.hasOwn(holder, k));
    return made.some((each) => resembles(each) && !has(each));
  });
}

function find<T>(items: Iterable<T>, test: (item: T) => boolean): T | undefined {
  for (const item of items) if (test(item)) return item;
  return undefined;
}

export function objectsIn(value: unknown, found = new Set<Fields>()): Set<Fields> {
  if (isPlainObject(value)) found.add(value);
  if (value && typeof value === "object") for (const x of Object.values(value)) objectsIn(x, found);
  return found;
}

function succeeds(check: () => boolean): boolean {
  try {
    return check();
  } catch {
    return false;
  }
}

function firstDifference(a: unknown, b: unknown): Path | undefined {
  if (a === b) return undefined;
  if (!a || !b || typeof a !== "object" || typeof b !== "object") return [];
  if (Array.isArray(a) !== Array.isArray(b)) return [];
  if (Array.isArray(a) && Array.isArray(b)) {
    for (let index = 0; index < Math.max(a.length, b.length); index++) {
      const found = firstDifference(a[index], b[index]);
      if (found) return [index, ...found];
    }
    return undefined;
  }
  for (const object of [a, b]) {
    for (const key of Object.keys(object)) {
      if (object === b && Object.hasOwn(a, key)) continue;
      const found = firstDifference((a as Fields)[key], (b as Fields)[key]);
      if (found) return [key, ...found];
    }
  }
  return undefined;
}

/** Sets a field. An assignment would not create one named `__proto__`. */
export function define(object: Fields, key: string, value: unknown): void {
  const options = { writable: true, enumerable: true, configurable: true };
  Object.defineProperty(object, key, { value, ...options });
}
