/**
 * Finds the property names that a kind's code spells: in its methods, and in the application's
 * functions and schemas that they use, directly or through each other. Other values are left out,
 * because their keys may be secrets or differ between processes, and the names are recorded.
 */

import { types } from "node:util";
import { Closures } from "./closures.js";
import type { Code } from "./entity.js";
import { ANYWHERE, placesOfSchema } from "./places.js";
import { isSchema } from "./schema.js";
import { Sources } from "./sources.js";
import { freeVariables, identifiersIn, NAME, propertiesIn, sourceOf } from "./syntax.js";

const INDEXED = new RegExp(String.raw`(${NAME})[\s)]*(?:\?\.)?\[`, "gu");
/** Not all global names, because an application may well call a helper `close` or `prompt`. */
const BUILT_IN = new Set([
  ...["EntityError", "RetryAfter", "console", "crypto", "fetch", "process"],
  ...["parseFloat", "parseInt", "setTimeout", "structuredClone"],
]);

/** Finds the property names in the helpers of a kind. */
interface Reader {
  helperNames(code: Code): string[] | Promise<string[]>;
  close?(): void;
}

/**
 * @internal Declares the property names of each kind's code, as possible fields of items. `entity`
 * cannot do that, because a helper may be defined below the kind. Throws immediately if a kind
 * needs helpers that cannot be read.
 */
export function declareSpelled(kinds: ReadonlyMap<string, Code>): Promise<void> {
  const open = [...kinds].filter(
    ([, { shape, maps }]) => !shape.places.has(ANYWHERE) && (shape.plain ?? maps.size),
  );
  let reader: Reader | undefined;
  try {
    if (open.length) reader = process.versions.bun ? new Sources() : inspector();
  } catch (error) {
    for (const [name, code] of open) requireNoHelper(name, code, error);
  }
  return declare(
    open.map(([, code]) => code),
    reader,
  );
}

async function declare(kinds: readonly Code[], reader: Reader | undefined): Promise<void> {
  try {
    for (const code of kinds) {
      const schemas = [...code.methods.values()].flatMap((method) => method.schemas ?? []);
      const own = [...code.functions, ...schemas].flatMap(namesIn);
      const names = own.concat((await reader?.helperNames(code)) ?? []).sort();
      code.shape.places.set(ANYWHERE, new Map(names.map((name) => [name, undefined])));
    }
  } finally {
    reader?.close?.();
  }
}

function inspector(): Reader {
  const closures = new Closures();
  return {
    helperNames: async ({ functions }) => (await helpersOf(functions, closures)).flatMap(namesIn),
    close: () => closures.close(),
  };
}

/** Throws if a kind may have both helpers and items. With scalar defaults, each turn checks. */
function requireNoHelper(kind: string, { shape, maps, functions }: Code, cause: unknown): void {
  const isBuiltIn = (x: string) => BUILT_IN.has(x) || (/^[A-Z]/.test(x) && x in globalThis);
  const helper = functions.flatMap((each) => [...freeVariables(each)]).find((x) => !isBuiltIn(x));
  if (helper === undefined) return;
  const flag = process.versions.deno ? "--allow-sys=inspector" : "--allow-inspector";
  const remedy = process.versions.bun ? "keep the source files readable" : `pass ${flag}`;
  const error = new Error(
    `parti cannot read ${helper}, which the methods of ${kind} use, so a rollback could lose ` +
      `fields of its objects (${String(cause)}): ${remedy}` +
      (maps.size ? "" : ", or give the state a schema"),
  );
  const defaults = shape.fields.map((field) => shape.plain?.[field] ?? null);
  if (maps.size || !defaults.length || defaults.some((x) => typeof x === "object")) throw error;
  shape.itemsRefused = error.message;
}

function namesIn(value: object): string[] {
  if (isSchema(value)) return [...placesOfSchema(value).values()].flatMap((x) => [...x.keys()]);
  return propertiesIn(sourceOf(value));
}

/** Returns the functions and schemas that functions use. */
async function helpersOf(given: readonly object[], closures: Closures): Promise<object[]> {
  const found = new Set(given);
  for (const each of found) {
    if (isSchema(each)) continue;
    for (const value of usedBy(each, (await closures.inspect(each)).captured)) {
      if (isSchema(value)) found.add(value);
      if (typeof value !== "function" || isSchema(value)) continue;
      const closure = await closures.inspect(value);
      // A package's function may wrap one of the application, as the result of `memoize` does.
      for (const part of closure.isForeign ? closure.captured.values() : [value]) {
        if (typeof part !== "function" || types.isProxy(part)) continue;
        if (!(await closures.inspect(part)).isForeign) found.add(part);
      }
    }
  }
  return [...found];
}

/** Returns the objects that a function names, and those of their members that it names. */
function usedBy(user: object, captured: Map<string, unknown>): object[] {
  const source = sourceOf(user);
  const names = identifiersIn(source);
  const indexed = new Set([...source.matchAll(INDEXED)].map(([, name]) => name));
  const used = new Set<unknown>([Object.getPrototypeOf(user)]);
  const add = (name: string, value: unknown) => {
    used.add(value);
    for (const each of functionsIn(value, indexed.has(name))) used.add(each);
  };
  for (const [name, value] of captured) add(name, value);
  const objects: object[] = [];
  for (const value of used) {
    const isObject = typeof value === "function" || (typeof value === "object" && value !== null);
    if (!isObject || types.isProxy(value)) continue;
    objects.push(value);
    if (isSchema(value)) continue;
    for (const name of names) add(name, memberOf(value, name));
    used.add(memberOf(Object.getPrototypeOf(value) as object | null, "constructor")); // its class
  }
  return objects;
}

/** Returns the functions in a collection, or in an object that is used as in `handlers[type]`. */
function functionsIn(value: unknown, isIndexed: boolean): unknown[] {
  if (typeof value !== "object" || value === null || types.isProxy(value)) return [];
  let members: unknown[] = [];
  if (types.isMap(value) || types.isSet(value)) members = [...value.values()];
  else if (Array.isArray(value)) members = value;
  else if (isIndexed && !ArrayBuffer.isView(value)) {
    members = Object.getOwnPropertyNames(value).map((name) => memberOf(value, name));
  }
  return members.filter((each) => typeof each === "function");
}

/** Returns an own member, or its getter, which is how compilers export a function. */
function memberOf(owner: object | null, name: string): unknown {
  try {
    const found: Record<string, unknown> = { ...Object.getOwnPropertyDescriptor(owner, name) };
    return found.get ?? found.value;
  } catch {
    return undefined; // no owner, or an export that is not initialized yet
  }
}
