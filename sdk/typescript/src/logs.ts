/** Logs: the lists of an entity whose entries are saved apart from its state. */

import { answerField, countWritten, entryBytes, type EntryOptions } from "./entries.js";
import { type Owner, READ_BYTES_MAX, ROW_BYTES, upgraded } from "./entries.js";
import type { Entry, Line } from "./protocol.js";
import { checkParsed, parseExactly, toJson, withinLimit } from "./values.js";

/** A log as a shared method sees it. */
export interface ReadonlyLog<T> {
  /** The position of the oldest entry that is kept. */
  readonly first: number;
  /** The position that the next entry gets. */
  readonly end: number;
  /**
   * Returns copies of the entries from a position on, including those of this turn. A `start` of
   * -20 means the last 20 entries, or fewer. Without a `limit`, it reads to the end.
   */
  read(start: number, limit?: number): Promise<T[]>;
}

/** A log as a turn sees it. Its changes are saved with the turn. */
export interface Log<T> extends ReadonlyLog<T> {
  /** Adds a copy of an entry, and returns its position. */
  append(entry: T): number;
  /** Adds copies of all entries, or throws and adds none. */
  extend(entries: Iterable<T>): void;
  /** Deletes the entries below a position. The others keep their positions. */
  dropBefore(position: number): void;
}

export type LogOptions<T> = EntryOptions<T>;

/** The declaration of a log, which `log` returns. */
export interface LogDefinition<T = unknown> {
  readonly "~log": LogOptions<T>;
}

/** Declares a log with entries of the type `T`: `logs: { lines: log<string>() }`. */
export function log<T>(options: LogOptions<T> = {}): LogDefinition<T> {
  return { "~log": options };
}

/** @internal A log as one run of a method sees it. It collects the changes of a turn. */
export class OpenLog implements Log<unknown> {
  readonly #c: Owner;
  readonly #name: string;
  readonly #options: LogOptions<unknown>;
  #saved: NonNullable<Line["logs"]>[string];
  #first: number;
  #appended: string[] = [];

  constructor(c: Owner, name: string, options: LogOptions<unknown>) {
    [this.#c, this.#name, this.#options] = [c, name, options];
    const bounds = c.line.logs?.[name];
    if (!bounds) throw new Error(`the host has sent no bounds of ${this.#title}`);
    [this.#saved, this.#first] = [bounds, bounds.first];
  }

  get first(): number {
    return this.#first;
  }

  get end(): number {
    return this.#saved.end + this.#appended.length;
  }

  get #title(): string {
    return `${this.#c.line.kind}.${this.#name}`;
  }

  // These are bound, so that a method can take them from the log: `const { append } = ...`.
  append = (entry: unknown): number => {
    this.extend([entry]);
    return this.end - 1;
  };

  extend = (entries: Iterable<unknown>): void => {
    this.#c.requireTurn(`append of ${this.#title}`);
    const texts = [...entries].map((entry, index) => {
      const name = `${this.#title}[${this.end + index}]`;
      return withinLimit(toJson(entry, name), `entry ${name}`);
    });
    const bytes = texts.reduce((sum, text) => sum + entryBytes(this.#name, text) + ROW_BYTES, 0);
    countWritten(this.#c, bytes, `append to ${this.#title}`);
    for (const text of texts) this.#appended.push(text);
  };

  dropBefore = (position: number): void => {
    this.#c.requireTurn(`dropBefore of ${this.#title}`);
    if (!Number.isInteger(position) || position > this.end) {
      const bounds = `${this.#title} ends at ${this.end}`;
      throw new RangeError(`cannot drop the entries before ${position}: ${bounds}`);
    }
    this.#first = Math.max(this.#first, position);
  };

  read = async (start: number, limit = Infinity): Promise<unknown[]> => {
    const [from, stop] = this.#span(start, limit);
    const savedEnd = this.#saved.end;
    const own = this.#appended.slice(Math.max(0, from - savedEnd), Math.max(0, stop - savedEnd));
    const count = stop - from - own.length;
    const knownBytes = sizeOf(own) + count * ROW_BYTES;
    this.#checkRead(knownBytes);
    const saved = count ? await this.#fetch(from, count, knownBytes) : [];
    return [...saved, ...own.map((text) => JSON.parse(text) as unknown)];
  };

  /** Empties the log and resets its positions, as the deletion of its entity does. */
  clear(): void {
    [this.#saved, this.#first, this.#appended] = [{ first: 0, end: 0 }, 0, []];
  }

  /** Returns the fields that a turn's answer has for these logs, each after a comma. */
  static changes(logs: readonly OpenLog[]): string {
    const field = (title: string, valueOf: (each: OpenLog) => string) =>
      answerField(
        title,
        logs.map((each) => [each.#name, valueOf(each)]),
      );
    return (
      field("append", (each) => (each.#appended.length ? `[${each.#appended.join()}]` : "")) +
      field("drop_before", (each) => (each.#first > each.#saved.first ? String(each.#first) : ""))
    );
  }

  #span(start: number, limit: number): [from: number, stop: number] {
    if (!this.#c.running) throw new Error(`${this.#c.title} has ended and cannot read its logs`);
    const { first, end } = this;
    const from = start < 0 ? Math.max(first, end + start) : start;
    if (!Number.isInteger(start) || from < first || from > end) {
      const bounds = `its first position is ${first}, and its end is ${end}`;
      throw new RangeError(`cannot read ${this.#title} from ${start}: ${bounds}`);
    }
    if (limit < 0 || !(Number.isInteger(limit) || limit === Infinity)) {
      throw new RangeError(`cannot read ${limit} entries of ${this.#title}`);
    }
    return [from, Math.min(end, from + limit)];
  }

  async #fetch(start: number, count: number, knownBytes: number): Promise<unknown[]> {
    const read = { log: this.#name, start, limit: count };
    const json = await this.#c.environment.fetchEntries(this.#c, read);
    this.#checkRead(knownBytes + Buffer.byteLength(json));
    const { value: body, suspect } = parseExactly(json);
    return (body as { entries: Entry[] }).entries.map((entry, index) => {
      if (suspect) checkParsed(entry.value, `${this.#title}[${start + index}]`);
      return upgraded(this.#c, this.#options, entry);
    });
  }

  #checkRead(bytes: number): void {
    if (bytes <= READ_BYTES_MAX) return;
    const remedy = "read it in pages, with a limit";
    throw new RangeError(`this read of ${this.#title} exceeds ${READ_BYTES_MAX} bytes: ${remedy}`);
  }
}

function sizeOf(texts: readonly string[]): number {
  return texts.reduce((sum, text) => sum + Buffer.byteLength(text) + ROW_BYTES, 0);
}
