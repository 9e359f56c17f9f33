/**
 * Describes the fields below the top level of a state for the manifest. From the manifests of other
 * releases, the host knows whether a saved field that a turn drops holds a value.
 *
 * A *place* is the path of an object, such as `orders.address`. It has no step for the items of an
 * array, and `*` for the values of a map.
 */

import type { Schema } from "./schema.js";
import { isPlainObject } from "./values.js";

type Fields = Record<string, unknown>;

/** By place and name, the JSON of each field's default. It is undefined if none is known. */
export type Places = Map<string, Map<string, string | undefined>>;

/** By place, the undeclared fields of each saved object that a turn has replaced. */
export type Drops = Map<string, Fields[]>;

/** The place of the names that may be fields of any object. */
export const ANYWHERE = "**";

// The manifest's size is limited. A field beyond these limits has no known default.
const PLACES_MAX = 256;
export const LISTED_DEFAULT_MAX = 256;

/** Returns the places of plain defaults. */
export function placesOfDefaults(state: Fields, outer = "", places: Places = new Map()): Places {
  for (const [name, value] of Object.entries(state)) {
    declare(places, outer, name, value);
    if (isPlainObject(value)) placesOfDefaults(value, below(outer, name), places);
  }
  return places;
}

/** Returns the places of a schema, or none if its library lacks Standard JSON Schema. */
export function placesOfSchema(schema: Schema): Places {
  const [places, again] = [described(schema), described(schema)];
  for (const [place, fields] of places) {
    for (const [name, json] of fields) {
      if (json !== again.get(place)?.get(name)) fields.set(name, undefined); // it is computed
    }
  }
  return places;
}

function described(schema: Schema): Places {
  const places: Places = new Map();
  const { jsonSchema } = schema["~standard"] as { jsonSchema?: { input(options: object): Fields } };
  let root: Fields | undefined;
  try {
    root = jsonSchema?.input({ target: "draft-07", libraryOptions: { unrepresentable: "any" } });
  } catch {
    return places; // the library cannot describe this schema
  }
  const visit = (node: unknown, place: string, outer: unknown[]): void => {
    if (Array.isArray(node)) for (const each of node) visit(each, place, outer);
    if (!isPlainObject(node) || outer.includes(node) || places.size >= PLACES_MAX) return;
    const inner = [...outer, node];
    const target = typeof node.$ref === "string" ? pointedTo(root, node.$ref) : undefined;
    visit([target, node.items, node.anyOf, node.oneOf, node.allOf], place, inner);
    visit(node.additionalProperties, below(place, "*"), inner);
    for (const [name, field] of Object.entries(node.properties ?? {})) {
      declare(places, place, name, (field as Fields).default);
      visit(field, below(place, name), inner);
    }
  };
  visit(root, "", []);
  return places;
}

function pointedTo(root: unknown, reference: string): unknown {
  const steps = reference.split("/").slice(1);
  return steps.reduce((at, step) => (at as Fields | undefined)?.[step], root);
}

/** Adds a field. The members of a union share a place, and may disagree about a default. */
function declare(places: Places, place: string, name: string, value: unknown): void {
  const fields = places.get(place) ?? new Map<string, string | undefined>();
  if (!places.has(place) && places.size >= PLACES_MAX) return;
  const json = JSON.stringify(value) as string | undefined;
  const isKnown = json && json.length <= LISTED_DEFAULT_MAX;
  const agrees = !fields.has(name) || fields.get(name) === json;
  places.set(place, fields.set(name, isKnown && agrees ? json : undefined));
}

/** Returns the place one step inside another. */
export function below(place: string, step: string): string {
  return place ? `${place}.${step}` : step;
}

/** Returns the place of each object within a state. */
export function locate(
  value: unknown,
  places: Places,
  place = "",
  found = new Map<unknown, string>(),
): Map<unknown, string> {
  if (Array.isArray(value)) for (const item of value) locate(item, places, place, found);
  if (!isPlainObject(value)) return found;
  found.set(value, place);
  for (const [key, part] of Object.entries(value)) {
    locate(part, places, below(place, places.get(place)?.has(key) ? key : "*"), found);
  }
  return found;
}

/** Returns the fields `nested` and `defaults` of a kind in the manifest, without the top level. */
export function describePlaces(places: Places): { nested?: object; defaults: object } {
  const inner = [...places].filter(([place]) => place !== "");
  const known = (fields: Map<string, string | undefined>) =>
    [...fields].flatMap(([name, json]) => (json ? [[name, JSON.parse(json)] as const] : []));
  return {
    nested: inner.length
      ? Object.fromEntries(inner.map(([at, x]) => [at, [...x.keys()]]))
      : undefined,
    defaults: Object.fromEntries(
      inner.flatMap(([at, x]) => (at === ANYWHERE ? [] : [[at, Object.fromEntries(known(x))]])),
    ),
  };
}

/** Notes fields that a turn drops. */
export function drop(drops: Drops, place: string, fields: Fields): void {
  const list = drops.get(place) ?? [];
  drops.set(place, list);
  list.push(fields);
}
