/** What logs and maps have in common: entries that are saved apart from the state. */

import type { Entry, Line, Read } from "./protocol.js";
import { Transport } from "./transport.js";

const TURN_BYTES_MAX = 16 << 20;
/** @internal The most that one read of a log returns, and that one call uses of its maps. */
export const READ_BYTES_MAX = 16 << 20;
/** @internal What each entry adds to those limits, besides its JSON. */
export const ROW_BYTES = 256;
const READ_REFUSALS = [400, 403, 410, 413, 422, 503];

export interface EntryOptions<T> {
  /** Converts an entry that an older `version` of the kind saved, each time it is read. */
  upgrade?: (saved: unknown, version: number) => T;
}

/** @internal The run of a method, as its logs and maps need it. */
export interface Owner {
  readonly line: Line;
  readonly title: string;
  readonly running: boolean;
  readonly leftMs: number;
  readonly signal: AbortSignal;
  readonly code: { version: number } | undefined;
  readonly environment: { fetchEntries: Fetch };
  /** The size of the entries that the turn writes. */
  writtenBytes: number;
  requireTurn(what: string): void;
}

/** @internal Returns the JSON `{"entries":[...]}` of saved entries, as a line's call sees them. */
export type Fetch = (c: Owner, read: Read) => Promise<string>;

/** @internal Returns the size of a saved entry, an object whose only field has this name. */
export function entryBytes(name: string, json: string): number {
  return Buffer.byteLength(name) + Buffer.byteLength(json) + '{"":}'.length;
}

/** @internal Counts entries toward the limit of a turn, or throws a RangeError. */
export function countWritten(c: Owner, bytes: number, action: string): void {
  if (c.writtenBytes + bytes > TURN_BYTES_MAX) {
    throw new RangeError(`cannot ${action}: the entries of a turn exceed ${TURN_BYTES_MAX} bytes`);
  }
  c.writtenBytes += bytes;
}

/** @internal Returns the value of an entry in the version of the running code. */
export function upgraded(c: Owner, { upgrade }: EntryOptions<unknown>, entry: Entry): unknown {
  const { version, value } = entry;
  return upgrade && version < (c.code?.version ?? 1) ? upgrade(value, version) : value;
}

/** @internal Returns a field of an answer after a comma, unless all its JSON values are empty. */
export function answerField(title: string, values: [name: string, json: string][]): string {
  const pairs = values.flatMap(([name, json]) => (json ? [`${JSON.stringify(name)}:${json}`] : []));
  return pairs.length ? `,"${title}":{${pairs.join()}}` : "";
}

/** The connections to the host's listener, whose port changes when the host attaches again. */
let listener: { origin: string; transport: Transport } | undefined;

/** @internal Reads entries at the URL that the host has put into the line. */
export const fetchFromHost: Fetch = async (c, read) => {
  const { origin, pathname: path, searchParams } = new URL(c.line.read ?? "");
  if (listener?.origin !== origin) listener = { origin, transport: new Transport(origin) };
  const query = Object.fromEntries(searchParams);
  const request =
    "log" in read
      ? ({ method: "GET", query: { ...query, ...read } } as const)
      : ({ method: "POST", query, body: JSON.stringify(read) } as const);
  const rules = { accept: READ_REFUSALS, repeatable: true, timeoutMs: c.leftMs, signal: c.signal };
  const { status, body } = await listener.transport.fetch({ path, ...request, ...rules });
  if (status === 200) return body.toString();
  const name = "log" in read ? read.log : read.map;
  throw new Error(`cannot read ${c.line.kind}.${name}: ${body.toString().trim()}`);
};
