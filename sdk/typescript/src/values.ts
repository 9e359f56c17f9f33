/** Conversion of values to JSON and bytes. A value that would change on the way is refused. */

/** Text, which is sent as UTF-8, or bytes. */
export type Bytes = string | Uint8Array;

const DEPTH_MAX = 200;
const KEY_BYTES_MAX = 1024;
const NAME_BYTES_MAX = 512;
const VALUE_BYTES_MAX = 1 << 20;
/** A turn's state is examined up to this size, so a refusal takes little time at any size. */
const EXAMINED_BYTES_MAX = 2 * VALUE_BYTES_MAX;

/** @internal The key under which an object of a state notes the values that its schema replaced. */
export const REPLACED = Symbol.for("parti.replaced");

/** TypeScript does not declare this function yet. */
const { isRawJSON } = JSON as JSON & { isRawJSON: (value: unknown) => boolean };

type Rules = "message" | "voids" | "state";

/** One search for a fault. It ends when the JSON is certain to take more than `roomBytes`. */
interface Search {
  rules: Rules;
  roomBytes: number;
}

interface Fault {
  path: string;
  problem: string;
}

/**
 * Returns the JSON of a value. Throws a TypeError that names any part that JSON would change.
 * Properties that are `undefined`, and `-0`, pass: they compare equal to what is read back. With
 * `voids`, `undefined` in an array passes too, and becomes `null`.
 */
export function toJson(value: unknown, name: string, voids = false): string {
  return checkedJson(value, name, voids ? "voids" : "message");
}

/**
 * Returns the JSON of a state, in which an object without a prototype is refused too. The next turn
 * would get it with one, and find `constructor` in a dictionary that never had that key.
 */
export function stateToJson(state: unknown, name = "state"): string {
  return checkedJson(state, name, "state");
}

/** Returns whether `stateToJson` accepts a value. */
export function isStateData(value: unknown): boolean {
  return !findFault(value, 0, { rules: "state", roomBytes: Infinity });
}

/** Like `stateToJson`, but throws a RangeError early for a state that is far too large to save. */
export function changedStateToJson(state: unknown, name = "state"): string {
  return checkedJson(state, name, "state", EXAMINED_BYTES_MAX);
}

function checkedJson(value: unknown, name: string, rules: Rules, roomBytes = Infinity): string {
  const search = { rules, roomBytes };
  const fault = findFault(value, 0, search);
  if (!fault) return stringify(value);
  const text = `${name}${fault.path.slice(0, 200)} ${fault.problem}`;
  throw search.roomBytes < 0 ? new RangeError(text) : new TypeError(text);
}

/** Returns the JSON of a result, chunk or entry. Throws a RangeError if it is too large. */
export function withinLimit(json: string, what: string): string {
  const size = Buffer.byteLength(json);
  if (size <= VALUE_BYTES_MAX) return json;
  throw new RangeError(`the ${what} has ${size} bytes, the limit is ${VALUE_BYTES_MAX}`);
}

/** Returns the JSON of a state. Throws a RangeError that names a field if it is too large. */
export function stateWithinLimit(json: string): string {
  try {
    return withinLimit(json, "state");
  } catch (cause) {
    const [name, size] = Object.entries(JSON.parse(json) as object)
      .map(([key, value]) => [key, Buffer.byteLength(stringify(value))] as const)
      .reduce((largest, each) => (each[1] > largest[1] ? each : largest));
    const field = `its largest field is ${JSON.stringify(name.slice(0, 80))}, with ${size} bytes`;
    const remedy = "keep a growing object in a map, and a growing array in a log";
    throw new RangeError(`${(cause as Error).message}: ${field}; ${remedy}`, { cause });
  }
}

/** Returns JSON in which large numbers have an exponent, so that they are read as floats. */
export function stringify(value: unknown): string {
  return replaceUnsafeIntegers(JSON.stringify(value), (digits) => Number(digits).toExponential());
}

/** Parses JSON. An integer that would be rounded becomes `Infinity`, for `checkParsed` to name. */
export function parseExactly(json: string): { value: unknown; suspect: boolean } {
  const marked = replaceUnsafeIntegers(json, () => "1e999");
  // The number must end there, or each hexadecimal id such as "3e120f" would cause a search.
  return { value: JSON.parse(marked), suspect: /\de\+?\d{3,}\s*(?:[,\]}]|$)/i.test(marked) };
}

/** Throws a TypeError that names the first number that `parseExactly` could not represent. */
export function checkParsed(value: unknown, name: string): void {
  if (value === Infinity || value === -Infinity) {
    const problem = "is an integer beyond 2^53 - 1, which JavaScript would round: send a string";
    throw new TypeError(`${name.slice(0, 300)} ${problem}`);
  }
  if (typeof value !== "object" || value === null) return;
  for (const [key, inner] of Object.entries(value)) {
    checkParsed(inner, Array.isArray(value) ? `${name}[${key}]` : `${name}.${key}`);
  }
}

function replaceUnsafeIntegers(json: string, replace: (digits: string) => string): string {
  if (!/(?<![\d."])\d{16}/.test(json)) return json;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.eE+-]*/g, (token) =>
    /^\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token)) ? replace(token) : token,
  );
}

/** Returns the JSON of an argument list, without the optional arguments that were left out. */
export function argumentsToJson(args: readonly unknown[], name: string): string {
  return toJson(args.slice(0, args.findLastIndex((each) => each !== undefined) + 1), name);
}

/**
 * Returns whether a value is an object literal, also one of another realm such as Jest's, or an object
 * without a prototype, as GraphQL and parsers of queries make.
 */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

const TOO_LARGE: Fault = {
  path: "",
  problem: `takes the state above ${EXAMINED_BYTES_MAX} bytes, the limit is ${VALUE_BYTES_MAX}`,
};

function findFault(value: unknown, depth: number, search: Search): Fault | undefined {
  // Each value takes at least one byte, and is followed by a comma or a bracket.
  search.roomBytes -= typeof value === "string" ? value.length + 3 : 2;
  if (search.roomBytes < 0) return TOO_LARGE;
  switch (typeof value) {
    case "boolean":
      return undefined;
    case "string":
      return value.isWellFormed() ? undefined : lossy("text with a lone surrogate", "whole text");
    case "number":
      return Number.isFinite(value) ? undefined : lossy(String(value), "null or a string");
    case "object":
      if (value === null) return undefined;
      if (depth === DEPTH_MAX) return lossy(`circular or over ${DEPTH_MAX} levels deep`, "ids");
      return Array.isArray(value)
        ? faultOfArray(value, depth, search)
        : faultOfObject(value, depth, search);
    case "undefined":
      return search.rules === "voids" ? undefined : lossy("undefined", "null");
    default:
      return lossy(`a ${typeof value}`, "plain data, such as a string");
  }
}

function faultOfArray(array: unknown[], depth: number, search: Search): Fault | undefined {
  // Only `Array.prototype` is itself an array; the prototypes of subclasses are not.
  if (!Array.isArray(Object.getPrototypeOf(array))) return faultOfObject(array, depth, search);
  for (let index = 0; index < array.length; index++) {
    const fault = findFault(array[index], depth + 1, search);
    if (fault) return { ...fault, path: `[${index}]${fault.path}` };
  }
  // Counting the keys instead would make a string of each index.
  if (Object.values(array).length <= array.length) return undefined;
  const extra = String(Object.keys(array)[array.length]);
  return { ...lossy("a property of an array", "an object"), path: `.${extra}` };
}

function faultOfObject(object: object, depth: number, search: Search): Fault | undefined {
  if (!isPlainObject(object)) {
    const type = (object as { constructor?: { name?: string } }).constructor?.name;
    const what = type ? `an instance of ${type}` : "an instance of a class";
    return lossy(what, "a plain object, an array or a string");
  }
  if (Object.getPrototypeOf(object) === null) {
    // Its text would pass none of these checks, and a large integer in it would be rounded.
    if (isRawJSON(object)) return lossy("a result of JSON.rawJSON", "a number or a string");
    if (search.rules === "state") {
      return lossy("an object without a prototype", "{ ...object }, or pairs for users' keys");
    }
  }
  if (Object.getOwnPropertySymbols(object).some((key) => key !== REPLACED)) {
    return lossy("keyed by a symbol", "strings");
  }
  for (const key of Object.keys(object)) {
    if (!key.isWellFormed()) return lossy("keyed by a lone surrogate", "whole text");
    const part = object[key];
    if (part === undefined) continue;
    search.roomBytes -= key.length + 3;
    const fault = findFault(part, depth + 1, search);
    if (fault) return { ...fault, path: `.${key}${fault.path}` };
  }
  return undefined;
}

function lossy(what: string, remedy: string): Fault {
  return { path: "", problem: `is ${what}, which JSON would change: use ${remedy}` };
}

/** Returns text as UTF-8, or the given bytes. Throws a TypeError for anything else. */
export function toBytes(value: Bytes, name: string): Buffer {
  if (ArrayBuffer.isView(value)) {
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  }
  if (typeof value !== "string" || !value.isWellFormed()) {
    throw new TypeError(`${name} must be bytes, or a string without lone surrogates`);
  }
  return Buffer.from(value);
}

/** Returns the bytes of a field that the sidecar writes as text, or else as `NAME_base64`. */
export function bytesField(object: object, name: string): Buffer {
  const fields = object as Record<string, string | undefined>;
  const text = fields[name];
  if (text !== undefined) return Buffer.from(text);
  return Buffer.from(fields[`${name}_base64`] ?? "", "base64");
}

/** Returns the key of an entity. Throws a TypeError if it cannot be routed or stored. */
export function checkedKey(key: string): string {
  return checkedText(key, "the key of an entity", KEY_BYTES_MAX);
}

/** Returns the key of an entry in a map. Throws a TypeError if it cannot be stored. */
export function checkedMapKey(key: string): string {
  return checkedText(key, "the key of a map", NAME_BYTES_MAX);
}

/** Returns the name of a kind, or of a part of it. Throws a TypeError if it cannot be stored. */
export function checkedName(name: string, of: string): string {
  return checkedText(name, `the name of a ${of}`, NAME_BYTES_MAX);
}

function checkedText(text: unknown, what: string, bytesMax: number): string {
  const valid = typeof text === "string" && text.isWellFormed() && !text.includes("\0");
  if (valid && text !== "" && Buffer.byteLength(text) <= bytesMax) return text;
  const shown = JSON.stringify(String(text).slice(0, 80));
  throw new TypeError(`${what} must be text of 1 to ${bytesMax} bytes without NUL, not ${shown}`);
}
