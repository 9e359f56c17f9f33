/** Logs: the lists of an entity whose entries are saved apart from its state. */

import type { Entry, Line } from "./protocol.js";
import { Transport } from "./transport.js";
import { checkParsed, parseExactly, toJson, withinLimit } from "./values.js";

const TURN_BYTES_MAX = 16 << 20;
const READ_BYTES_MAX = 16 << 20;
/** What each entry adds to those limits, besides its JSON. */
const ROW_BYTES = 256;
const READ_REFUSALS = [400, 403, 410, 413, 422, 503];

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

export interface LogOptions<T> {
  /** Converts an entry that an older `version` of the kind appended, each time it is read. */
  upgrade?: (saved: unknown, version: number) => T;
}

/** The declaration of a log, which `log` returns. */
export interface LogDefinition<T = unknown> {
  readonly "~log": LogOptions<T>;
}

/** Declares a log with entries of the type `T`: `logs: { lines: log<string>() }`. */
export function log<T>(options: LogOptions<T> = {}): LogDefinition<T> {
  return { "~log": options };
}

/** @internal The run of a method, as its logs need it. */
export interface Owner {
  readonly line: Line;
  readonly title: string;
  readonly running: boolean;
  readonly leftMs: number;
  readonly signal: AbortSignal;
  readonly code: { version: number } | undefined;
  readonly environment: { fetchEntries: Fetch };
  /** The size of the entries that the turn has appended to all logs. */
  appendedBytes: number;
  requireTurn(what: string): void;
}

/** @internal Returns the JSON `{"entries":[...]}` of saved entries within the bounds of a line. */
export type Fetch = (c: Owner, name: string, start: number, limit: number) => Promise<string>;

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
    // The host saves each entry as an object whose only field has the log's name.
    const wrapping = texts.length * Buffer.byteLength(`{"${this.#name}":}`);
    const total = this.#c.appendedBytes + sizeOf(texts) + wrapping;
    if (total > TURN_BYTES_MAX) {
      const problem = `the entries of a turn exceed ${TURN_BYTES_MAX} bytes`;
      throw new RangeError(`cannot append to ${this.#title}: ${problem}`);
    }
    this.#c.appendedBytes = total;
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
    const field = (title: string, valueOf: (each: OpenLog) => string | false) => {
      const pairs = logs.flatMap((each) => {
        const value = valueOf(each);
        return value ? [`${JSON.stringify(each.#name)}:${value}`] : [];
      });
      return pairs.length ? `,"${title}":{${pairs.join()}}` : "";
    };
    return (
      field("append", (each) => each.#appended.length > 0 && `[${each.#appended.join()}]`) +
      field("drop_before", (each) => each.#first > each.#saved.first && String(each.#first))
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
    const json = await this.#c.environment.fetchEntries(this.#c, this.#name, start, count);
    this.#checkRead(knownBytes + Buffer.byteLength(json));
    const { value: body, suspect } = parseExactly(json);
    const [{ upgrade }, current] = [this.#options, this.#c.code?.version ?? 1];
    return (body as { entries: Entry[] }).entries.map(({ version, value }, index) => {
      if (suspect) checkParsed(value, `${this.#title}[${start + index}]`);
      return upgrade && version < current ? upgrade(value, version) : value;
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

/** The connections to the host's listener, whose port changes when the host attaches again. */
let listener: { origin: string; transport: Transport } | undefined;

/** @internal Reads entries at the URL that the host has put into the line. */
export const fetchFromHost: Fetch = async (c, name, start, limit) => {
  const { origin, pathname: path, searchParams } = new URL(c.line.read ?? "");
  if (listener?.origin !== origin) listener = { origin, transport: new Transport(origin) };
  const query = { ...Object.fromEntries(searchParams), log: name, start, limit };
  const rules = { accept: READ_REFUSALS, repeatable: true, timeoutMs: c.leftMs, signal: c.signal };
  const { status, body } = await listener.transport.fetch({ method: "GET", path, query, ...rules });
  if (status === 200) return body.toString();
  throw new Error(`cannot read ${c.line.kind}.${name}: ${body.toString().trim()}`);
};
