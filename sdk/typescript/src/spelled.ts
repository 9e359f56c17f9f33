/**
 * Finds the property names that a kind's code spells: in its methods, and in the application's
 * functions and schemas that they use, directly or through each other. Other values are left out,
 * because their keys may be secrets or differ between processes, and the database records the names.
 */

import { types } from "node:util";
import { Closures } from "./closures.js";
import type { Code } from "./entity.js";
import { ANYWHERE, placesOfSchema } from "./places.js";
import { isSchema } from "./schema.js";

// The manifest's size is limited, and in a bundle, libraries cannot be told from the application.
export const HELPERS_MAX = 500;
export const HELPER_NAMES_MAX = 2000;

const NAME = String.raw`[\p{ID_Start}$_][\p{ID_Continue}$]*`;
const IDENTIFIER = new RegExp(NAME, "gu");
const MEMBER = new RegExp(String.raw`(?<!\.)\.${NAME}`, "gu");
const PROPERTY = new RegExp(
  [
    String.raw`(?<!\.)\.(${NAME})(?![\p{ID_Continue}$(])`, // item.name
    String.raw`[{,/\n]\s*(${NAME})(?=\s*[:,}=])`, // { name: 1 }, { name } and { name = 1 }
    String.raw`["']([^"'\s]+)["'](?=\s*[:\]])`, // { "name": 1 } and item["name"]
  ].join("|"),
  "gu",
);

/**
 * @internal Declares the property names of a kind's code, as possible fields of items. `entity`
 * cannot do that, because a helper may be defined below the kind.
 */
export function declareSpelled(
  { shape, methods, maps, functions }: Code,
  warn: (why: string) => void,
): void {
  if (shape.places.has(ANYWHERE) || !(shape.plain ?? maps.size)) return;
  const schemas = [...methods.values()].flatMap((method) => method.schemas ?? []);
  const names = spelledNames([...functions, ...schemas], warn);
  shape.places.set(ANYWHERE, new Map(names.sort().map((name) => [name, undefined])));
}

/** Returns the property names of functions and schemas, and those of the functions' helpers. */
function spelledNames(given: readonly object[], warn: (why: string) => void): string[] {
  let helpers: object[] = [];
  try {
    helpers = helpersOf(given);
  } catch (error) {
    warn(`the inspector is not available (${String(error)})`);
  }
  const more = [...new Set(helpers.slice(0, HELPERS_MAX).flatMap(namesIn))];
  if (helpers.length > HELPERS_MAX || more.length > HELPER_NAMES_MAX) {
    warn(`there are more than ${HELPERS_MAX} of them, or ${HELPER_NAMES_MAX} names`);
  }
  return [...given.flatMap(namesIn), ...more.slice(0, HELPER_NAMES_MAX)];
}

function namesIn(value: object): string[] {
  if (isSchema(value)) return [...placesOfSchema(value).values()].flatMap((x) => [...x.keys()]);
  return [...sourceOf(value).matchAll(PROPERTY)].map(([, a, b, c]) => String(a ?? b ?? c));
}

/** Returns what the functions use, the nearest first. It stops soon after `HELPERS_MAX`. */
function helpersOf(given: readonly object[]): object[] {
  const [found, closures] = [new Set(given), new Closures()];
  const first = found.size;
  try {
    for (const each of found) {
      if (found.size > first + HELPERS_MAX) break;
      for (const value of isSchema(each) ? [] : usedBy(each, closures)) {
        if (found.has(value)) continue;
        if (isSchema(value) || (typeof value === "function" && !closures.isForeign(value)))
          found.add(value);
      }
    }
  } finally {
    closures.close();
  }
  return [...found].slice(first);
}

/** Yields the objects that a function names, and those of their members that it names. */
function* usedBy(user: object, closures: Closures): Iterable<object> {
  const source = sourceOf(user);
  const names = new Set(source.match(IDENTIFIER));
  const variables = new Set(source.replace(MEMBER, "").match(IDENTIFIER));
  const used = new Set<unknown>([
    ...closures.captured(user, variables),
    Object.getPrototypeOf(user),
  ]);
  for (const value of used) {
    const isObject = typeof value === "function" || (typeof value === "object" && value !== null);
    if (!isObject || types.isProxy(value)) continue;
    yield value;
    if (isSchema(value)) continue;
    for (const name of names) used.add(memberOf(value, name));
    used.add(memberOf(Object.getPrototypeOf(value) as object | null, "constructor")); // its class
  }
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

function sourceOf(target: object): string {
  return Function.prototype.toString.call(target);
}
