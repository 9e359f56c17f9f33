/**
 * Finds the fields that a turn loses by replacing an item: an object in an array, a dictionary or a
 * map, which neither a schema nor a default describes.
 *
 * Types do not exist at run time, and an item may lack a field on purpose, as a variant of a union
 * does. So a release declares the property names that its code spells, and the host refuses the
 * loss of a field that only another release declares. A single release is never refused.
 */

import { ANYWHERE, below, drop, type Drops } from "./places.js";
import type { Shape } from "./state.js";
import { isPlainObject } from "./values.js";

type Fields = Record<string, unknown>;
type Found = (item: Fields, place: string | undefined) => void;

/** The items that a turn has been given. */
export class Items {
  readonly #given: Fields[] = [];
  readonly #placesOfGiven: (string | undefined)[] = [];
  /** The objects of a state with a schema, which protects them itself. They are not new. */
  #inSchema?: Set<Fields>;

  constructor(
    private readonly shape: Pick<Shape, "fields" | "places" | "plain" | "itemsRefused">,
  ) {}

  addState(state: Fields): void {
    const { plain, places } = this.shape;
    if (plain) this.#visitState(state, "", this.#add);
    else if (places.has(ANYWHERE)) {
      const known = (this.#inSchema = new Set());
      this.#visitState(state, undefined, (object) => known.add(object));
    }
  }

  /** Adds the value of a map. */
  addValue(value: unknown): void {
    this.#visit(value, undefined, undefined, this.#add);
  }

  readonly #add: Found = (item, place) => {
    this.#given.push(item);
    this.#placesOfGiven.push(place);
  };

  readonly #refuse: Found = () => {
    throw new Error(this.shape.itemsRefused);
  };

  /**
   * Notes each unspelled field of the items that are gone, if fewer new items have it, and one that
   * lacks it has another of their fields. An item that was only deleted loses nothing.
   */
  noteLosses(state: Fields, values: unknown[], drops: Drops): void {
    if (this.shape.itemsRefused) this.#visitState(state, undefined, this.#refuse);
    if (!this.#given.length) return;
    const left: Fields[] = [];
    this.#visitState(state, undefined, (item) => left.push(item));
    this.#visit(values, undefined, undefined, (item) => left.push(item));
    if (this.#given.every((item, index) => left[index] === item)) return;
    const [before, after] = [new Set(this.#given), new Set(left)];
    const [gone, made] = [before.difference(after), after.difference(before)];
    for (const object of this.#inSchema ?? []) made.delete(object);
    removeCopies(gone, made);
    const [goneWith, madeWith] = [countKeys(gone), countKeys(made)];
    const listed = new Set<string>();
    const note = (place: string, name: string, value: unknown, id: string) => {
      if (listed.size < listed.add(id).size) drop(drops, place, { [name]: value });
    };
    for (const [index, item] of this.#given.entries()) {
      const names = gone.has(item) ? Object.keys(item) : [];
      const similar = names.reduce((most, name) => Math.max(most, madeWith.get(name) ?? 0), 0);
      for (const name of names) {
        const [copies, place] = [madeWith.get(name) ?? 0, this.#placesOfGiven[index]];
        const isLost = copies < Math.min(similar, goneWith.get(name) ?? 0);
        if (!isLost || item[name] === undefined || this.#isSpelled(name)) continue;
        // A release with a schema declares it at its place, with a default.
        if (place) note(place, name, item[name], JSON.stringify([place, name, item[name]]));
        note(ANYWHERE, name, item[name], name);
      }
    }
  }

  #isSpelled(name: string): boolean {
    return this.shape.places.get(ANYWHERE)?.has(name) === true;
  }

  /** It skips undeclared fields of a plain state, because reading them would claim them. */
  #visitState(state: Fields, place: string | undefined, found: Found): void {
    const { fields, plain } = this.shape;
    if (!plain || !fields.length) this.#visit(state, {}, place, found);
    else
      for (const key of fields)
        this.#visit(state[key], plain[key], place === undefined ? place : key, found);
  }

  #visit(value: unknown, defaults: unknown, place: string | undefined, found: Found): void {
    if (Array.isArray(value)) for (const item of value) this.#visit(item, undefined, place, found);
    if (!isPlainObject(value)) return;
    const declared = isPlainObject(defaults) ? defaults : undefined;
    if (!declared) found(value, place);
    for (const key in value) {
      const part = value[key];
      if (typeof part !== "object" || part === null) continue;
      const isDeclared = declared !== undefined && Object.hasOwn(declared, key);
      const step = isDeclared || (!declared && this.#isSpelled(key)) ? key : "*";
      const inner = place === undefined ? place : below(place, step);
      this.#visit(part, isDeclared ? declared[key] : undefined, inner, found);
    }
  }
}

/** Removes pairs of objects with the same keys, because such a replacement loses no field. */
function removeCopies(gone: Set<Fields>, made: Set<Fields>): void {
  const keysOf = (object: Fields) => JSON.stringify(Object.keys(object).sort());
  const byKeys = Map.groupBy(made, keysOf);
  for (const object of made.size ? gone : []) {
    const copy = byKeys.get(keysOf(object))?.pop();
    if (copy && made.delete(copy)) gone.delete(object);
  }
}

/** Returns how many of the objects have each key. */
function countKeys(objects: Iterable<Fields>): Map<string, number> {
  const counts = new Map<string, number>();
  for (const object of objects) {
    for (const key of Object.keys(object)) counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  return counts;
}
