/** Maps: the dictionaries of an entity whose entries are saved apart from its state. */

import { answerField, countWritten, entryBytes, type EntryOptions } from "./entries.js";
import { type Owner, READ_BYTES_MAX, ROW_BYTES, upgraded } from "./entries.js";
import type { Entry, MapRead, PageEntry } from "./protocol.js";
import { changedStateToJson, checkedMapKey, checkParsed, parseExactly } from "./values.js";
import { stringify } from "./values.js";

const ENTRY_BYTES_MAX = 128 << 10;
const PAGE_DEFAULT = 100;
const PAGE_MAX = 1000;

/** The keys of a page. They are ordered by their UTF-8 bytes. */
export interface PageOptions {
  /** Only keys that begin with this. */
  prefix?: string | undefined;
  /** Only keys above this, such as the last key of the previous page. */
  after?: string | undefined;
  /** Only keys below this. */
  before?: string | undefined;
  /** 1 to 1,000, and 100 by default. */
  limit?: number | undefined;
}

/** A map as a shared method sees it: as of the same commit as the state. Await every read. */
export interface ReadonlyEntityMap<T> {
  /** Returns the value of a key, if it has one. */
  get(key: string): Promise<T | undefined>;
  /** Returns those of the keys that have a value. */
  getMany(keys: Iterable<string>): Promise<Map<string, T>>;
  /** Returns entries in the order of their keys; fewer than `limit` only if no more match. */
  page(options?: PageOptions): Promise<Map<string, T>>;
  /** Returns the number of entries, without reading them. */
  count(): Promise<number>;
}

/** A map as a turn sees it. A fetched or assigned value is saved as it is when the turn ends. */
export interface EntityMap<T> extends ReadonlyEntityMap<T> {
  /** Sets the value of a key, which has 1 to 512 bytes. */
  set(key: string, value: T): void;
  /** Deletes the entry of a key, if there is one. */
  delete(key: string): void;
  /** Deletes all entries, at a cost that does not depend on their number. */
  clear(): void;
}

/** The declaration of a map, which `map` returns. */
export interface MapDefinition<T = unknown> {
  readonly "~map": EntryOptions<T>;
}

/** Declares a map with values of the type `T`: `maps: { seen: map<boolean>() }`. */
export function map<T>(options: EntryOptions<T> = {}): MapDefinition<T> {
  return { "~map": options };
}

/** @internal The run of a method, as its maps need it. */
export interface MapOwner extends Owner {
  /** The size of the keys and entries that the call has used, in all maps. */
  touchedBytes: number;
  /** Receives each value that was saved, before the method gets or replaces it. */
  noteValue(value: unknown): void;
}

/** A key that a call has used. */
interface Slot {
  /** It is undefined if the key has no entry, or has not been read. */
  value?: unknown;
  /** Whether the turn has set or deleted it. */
  isChanged?: boolean;
  /** Whether it had an entry before the turn. It is undefined until that has been read. */
  wasSaved?: boolean;
  /** The JSON of the value that was fetched. */
  json?: string;
}

/** @internal A map as one run of a method sees it. Each key has one object, as in a `Map`. */
export class OpenMap implements EntityMap<unknown> {
  readonly #c: MapOwner;
  readonly #name: string;
  readonly #options: EntryOptions<unknown>;
  readonly #slots = new Map<string, Slot>();
  #savedCount: number;
  #isCleared = false;
  #changeCount = 0;
  #unfinishedReads = 0;
  #unstartedReads = 0;
  /** The keys of concurrent reads, which share a request. */
  #batch?: { keys: Set<string>; done: Promise<void> };

  constructor(c: MapOwner, name: string, options: EntryOptions<unknown>) {
    [this.#c, this.#name, this.#options] = [c, name, options];
    const saved = c.line.maps?.[name];
    if (!saved) throw new Error(`the host has sent no count of ${this.#title}`);
    this.#savedCount = saved.count;
  }

  get #title(): string {
    return `${this.#c.line.kind}.${this.#name}`;
  }

  // These are bound, so that a method can take them from the map: `keys.map(get)`.
  get = (key: string): Promise<unknown> =>
    this.#read(async () => (await this.#getMany([checkedMapKey(key)])).get(key));

  getMany = (keys: Iterable<string>): Promise<Map<string, unknown>> => {
    if (typeof keys === "string") throw new TypeError("getMany takes several keys: use get");
    const copy = [...keys];
    return this.#read(() => this.#getMany(copy.map(checkedMapKey)));
  };

  page = (options: PageOptions = {}): Promise<Map<string, unknown>> => {
    const copy = { ...options };
    return this.#read(() => this.#page(copy));
  };

  count = (): Promise<number> =>
    this.#read(async () => {
      await this.#lookUpChanged(() => true);
      const changed = [...this.#slots.values()].filter((slot) => slot.isChanged);
      const added = changed.filter((slot) => slot.value !== undefined).length;
      return this.#savedCount + added - changed.filter((slot) => slot.wasSaved).length;
    });

  set = (key: string, value: unknown): void => {
    if (value === undefined) {
      throw new TypeError(`${this.#nameOf(key)} cannot be undefined: use null, or delete it`);
    }
    this.#change("set", key, value);
  };

  delete = (key: string): void => {
    this.#change("delete", key, undefined);
  };

  clear = (): void => {
    this.#c.requireTurn(`clear of ${this.#title}`);
    for (const key of this.#slots.keys()) this.#slots.set(key, { wasSaved: false });
    [this.#savedCount, this.#isCleared] = [0, true];
    this.#changeCount++;
  };

  /** The values that the call has fetched or assigned. */
  get values(): unknown[] {
    return [...this.#slots.values()].map((slot) => slot.value);
  }

  /** Ends the reads of a method. An entry that it has replaced unread may have newer fields. */
  async finishReads(): Promise<void> {
    if (this.#unfinishedReads) throw this.#withoutAwait();
    await this.#lookUpChanged(({ value }) => typeof value === "object" && value !== null);
  }

  /** Throws if a read has never started. It is truthy, so it may have caused the method's error. */
  checkStarted(): void {
    if (this.#unstartedReads) throw this.#withoutAwait();
  }

  #withoutAwait(): Error {
    return new Error(`${this.#c.title} reads ${this.#title} without await: add it`);
  }

  /** Returns the fields that a turn's answer has for these maps, each after a comma. */
  static changes(maps: readonly OpenMap[]): string {
    const cleared = maps.filter((each) => each.#isCleared).map((each) => each.#name);
    const changes = maps.map((each) => [each.#name, each.#changes()] as const);
    const field = (title: "set" | "delete") =>
      answerField(
        title,
        changes.map(([name, each]) => [name, each[title]]),
      );
    const clear = cleared.length ? `,"clear":${JSON.stringify(cleared)}` : "";
    return clear + field("set") + field("delete");
  }

  /** Returns the JSON of the entries to set and of the keys to delete, or "" for none. */
  #changes(): { set: string; delete: string } {
    const [pairs, deleted] = [[] as string[], [] as string[]];
    const action = `change ${this.#title}`;
    for (const [key, slot] of this.#slots) {
      if (slot.value === undefined) {
        if (!slot.isChanged || slot.wasSaved === false) continue;
        countWritten(this.#c, ROW_BYTES, action);
        deleted.push(key);
        continue;
      }
      const json = changedStateToJson(slot.value, this.#nameOf(key));
      if (!slot.isChanged && json === slot.json) continue;
      const bytes = entryBytes(this.#name, json);
      if (bytes > ENTRY_BYTES_MAX) {
        const limit = `the limit is ${ENTRY_BYTES_MAX}: divide it among several keys`;
        throw new RangeError(`${this.#nameOf(key)} has ${bytes} bytes, and ${limit}`);
      }
      countWritten(this.#c, ROW_BYTES + bytes, action);
      pairs.push(`${JSON.stringify(key)}:${json}`);
    }
    const set = pairs.length ? `{${pairs.join()}}` : "";
    return { set, delete: deleted.length ? JSON.stringify(deleted) : "" };
  }

  /** Returns a promise that starts when it is awaited. Otherwise it would pass for a value. */
  #read<T>(work: () => Promise<T>): Promise<T> {
    let started: Promise<T> | undefined;
    const run = async () => {
      this.#unstartedReads--;
      try {
        if (!this.#c.running) throw new Error(`${this.#c.title} has ended and cannot read maps`);
        return await work();
      } finally {
        this.#unfinishedReads--;
      }
    };
    this.#unfinishedReads++;
    this.#unstartedReads++;
    return {
      then: (onValue, onError) => (started ??= run()).then(onValue, onError),
      catch: (onError) => (started ??= run()).catch(onError),
      finally: (onEnd) => (started ??= run()).finally(onEnd),
      [Symbol.toStringTag]: "Promise",
    };
  }

  async #getMany(keys: string[]): Promise<Map<string, unknown>> {
    const isUnknown = ({ isChanged, wasSaved }: Slot) => !isChanged && wasSaved === undefined;
    await this.#lookUp(keys.filter((key) => isUnknown(this.#slot(key))));
    return this.#entries(keys);
  }

  async #page(options: PageOptions): Promise<Map<string, unknown>> {
    const { prefix = "", after = "", before, limit = PAGE_DEFAULT } = options;
    if (!Number.isInteger(limit) || limit < 1 || limit > PAGE_MAX) {
      const remedy = "pass the last key as after to read the next page";
      throw new RangeError(`the limit of a page must be 1 to ${PAGE_MAX}, not ${limit}: ${remedy}`);
    }
    for (const bound of [prefix, after, before]) if (bound) checkedMapKey(bound);
    const [seen, set, deleted] = [this.#changeCount, [] as string[], [] as string[]];
    for (const [key, { isChanged, value }] of this.#slots) {
      if (isChanged && key.startsWith(prefix)) (value === undefined ? deleted : set).push(key);
    }
    const changes = { clear: this.#isCleared, set, delete: deleted };
    const found = await this.#fetch({ map: this.#name, prefix, after, before, limit, ...changes });
    if (seen !== this.#changeCount) return this.#page(options); // a concurrent change
    for (const entry of found) if (entry.version) this.#note(entry.key, entry as Entry);
    return this.#entries(found.map(({ key }) => key));
  }

  #entries(keys: string[]): Map<string, unknown> {
    const entries = keys.map((key) => [key, this.#slots.get(key)?.value] as const);
    return new Map(entries.filter(([, value]) => value !== undefined));
  }

  async #lookUpChanged(matters: (slot: Slot) => boolean): Promise<void> {
    for (;;) {
      const unread = [...this.#slots].filter(
        ([, slot]) => slot.isChanged && slot.wasSaved === undefined && matters(slot),
      );
      if (!unread.length) return;
      await this.#lookUp(unread.map(([key]) => key));
    }
  }

  async #lookUp(wanted: string[]): Promise<void> {
    if (!wanted.length) return;
    const send = async (keys: Set<string>) => {
      await Promise.resolve();
      this.#batch = undefined;
      const found = await this.#fetch({ map: this.#name, keys: [...keys] });
      for (const entry of found) this.#note(entry.key, entry as Entry);
      for (const key of keys) this.#slot(key).wasSaved ??= false;
    };
    const keys = this.#batch?.keys ?? new Set();
    for (const key of wanted) keys.add(key);
    await (this.#batch ??= { keys, done: send(keys) }).done;
  }

  async #fetch(read: MapRead): Promise<PageEntry[]> {
    const { value, suspect } = parseExactly(await this.#c.environment.fetchEntries(this.#c, read));
    const { entries } = value as { entries: PageEntry[] };
    if (suspect) for (const entry of entries) checkParsed(entry.value, this.#nameOf(entry.key));
    return entries;
  }

  /** Keeps a saved entry, unless the call has already read or cleared it. */
  #note(key: string, entry: Entry): void {
    const slot = this.#slot(key);
    if (slot.wasSaved !== undefined) return;
    const saved = stringify(entry.value);
    this.#touch(entryBytes(this.#name, saved));
    const isCurrent = entry.version === this.#c.code?.version || !this.#options.upgrade;
    if (!slot.isChanged) {
      const value = upgraded(this.#c, this.#options, entry);
      // The copy shares no object with another entry, whatever `upgrade` returns.
      slot.json = isCurrent ? saved : changedStateToJson(value, this.#nameOf(key));
      slot.value = isCurrent ? value : JSON.parse(slot.json);
      this.#c.noteValue(slot.value);
    } else if (isCurrent && slot.value !== undefined) this.#c.noteValue(entry.value);
    slot.wasSaved = true;
  }

  #change(action: string, key: string, value: unknown): void {
    this.#c.requireTurn(`${action} of ${this.#title}`);
    Object.assign(this.#slot(checkedMapKey(key)), { isChanged: true, value });
    this.#changeCount++;
  }

  #slot(key: string): Slot {
    let slot = this.#slots.get(key);
    if (!slot) {
      this.#touch(ROW_BYTES);
      this.#slots.set(key, (slot = this.#savedCount ? {} : { wasSaved: false }));
    }
    return slot;
  }

  #touch(bytes: number): void {
    if (this.#c.touchedBytes + bytes > READ_BYTES_MAX) {
      const problem = `exceed ${READ_BYTES_MAX} bytes if each counts ${ROW_BYTES} more`;
      const entries = `with ${this.#title}, the entries of maps that this call uses`;
      throw new RangeError(`${entries} ${problem}: continue in another call`);
    }
    this.#c.touchedBytes += bytes;
  }

  #nameOf(key: unknown): string {
    return `${this.#title}[${JSON.stringify(String(key).slice(0, 80))}]`;
  }
}
