/** The cluster's replicated key-value store. */

import { PartiError } from "./errors.js";
import { follow } from "./events.js";
import type { Request, RequestOptions, Transport } from "./transport.js";
import { type Bytes, bytesField, toBytes } from "./values.js";

export interface Entry {
  /** The key as UTF-8 text. `rawKey` has its exact bytes. */
  key: string;
  rawKey: Buffer;
  value: Buffer;
  /** The revision of the last change. */
  revision: number;
  /** The revision at which the key was created. */
  created: number;
}

export interface Change {
  key: string;
  rawKey: Buffer;
  /** `undefined` if the key was deleted. */
  value: Buffer | undefined;
  revision: number;
}

export interface ReadOptions extends RequestOptions {
  /** Returns what the local sidecar knows, without waiting for the leader. */
  stale?: boolean;
}

export interface WriteOptions extends RequestOptions {
  /** The revision that the key must have, or 0 if it must be absent. Otherwise: `CONFLICT`. */
  ifRevision?: number;
}

export interface RangeOptions extends ReadOptions {
  /** Begins behind this key. */
  after?: Bytes;
  limit?: number;
}

/** A condition of a transaction. An absent key has the revision 0. */
export type Compare = {
  key: Bytes;
  /** The default is `equal`. */
  relation?: "equal" | "not_equal" | "less" | "greater";
} & ({ value: Bytes } | { revision: number } | { created: number });

export type Action = { op: "get" | "delete"; key: Bytes } | { op: "put"; key: Bytes; value: Bytes };

/** Atomically runs `then` if all conditions hold, and `otherwise` if not. */
export interface Transaction {
  compare?: Compare[];
  then?: Action[];
  otherwise?: Action[];
}

export interface TransactionResult {
  succeeded: boolean;
  revision: number;
  /** One for each action of the branch that ran. */
  results: { found: boolean; value: Buffer; revision: number }[];
}

interface Page {
  items: { revision: number; created: number }[];
  more: boolean;
  revision: number;
}

/** Linearizable reads and writes. A write whose outcome is unknown is never repeated. */
export class Store {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Returns the entry of a key, or `undefined`. */
  async get(key: Bytes, options: ReadOptions = {}): Promise<Entry | undefined> {
    const request = { ...read("/v1/kv", options), query: { key, stale: options.stale } };
    const { status, headers, body } = await this.#transport.fetch({ ...request, accept: [404] });
    if (status === 404) return undefined;
    const [revision, created] = [headers["parti-revision"], headers["parti-created"]];
    const stamps = { revision: Number(revision), created: Number(created) };
    const rawKey = toBytes(key, "key");
    return { key: rawKey.toString(), rawKey, value: body, ...stamps };
  }

  /** Sets a key, and returns its new revision. */
  async put(key: Bytes, value: Bytes, options: WriteOptions = {}): Promise<number> {
    return (await this.#write("PUT", key, toBytes(value, "value"), options)).revision;
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: Bytes, options: WriteOptions = {}): Promise<boolean> {
    return (await this.#write("DELETE", key, "", options)).ok;
  }

  /**
   * Returns the entries whose keys begin with a prefix, in order. A long range is read in pages at
   * different moments. `revision` is the first page's, so a watch after it misses nothing.
   */
  async range(
    prefix: Bytes,
    options: RangeOptions = {},
  ): Promise<{ entries: Entry[]; revision: number }> {
    const entries: Entry[] = [];
    let revision: number | undefined;
    for (;;) {
      const limit = options.limit ? options.limit - entries.length : undefined;
      const after = entries.at(-1)?.rawKey ?? options.after;
      const query = { prefix, after, limit, stale: options.stale };
      const page = await this.#transport.json<Page>({ ...read("/v1/range", options), query });
      revision ??= page.revision;
      for (const item of page.items) {
        const { key, rawKey } = keyIn(item);
        const { revision, created } = item;
        entries.push({ key, rawKey, value: bytesField(item, "value"), revision, created });
      }
      if (!page.more || entries.length === options.limit) return { entries, revision };
    }
  }

  /** Runs a transaction. */
  async txn(transaction: Transaction, options: RequestOptions = {}): Promise<TransactionResult> {
    // Unknown fields are passed on, so that the sidecar refuses a misspelt condition.
    const parts = Object.entries(transaction) as [string, (Compare | Action)[] | undefined][];
    const encoded = Object.fromEntries(parts.map(([name, list]) => [name, list?.map(encode)]));
    const body = JSON.stringify(encoded);
    const request: Request = { ...options, method: "POST", path: "/v1/txn", body };
    const done = await this.#transport.json<TransactionResult>(request);
    const results = done.results.map((each) => {
      return { found: each.found, value: bytesField(each, "value"), revision: each.revision };
    });
    return { ...done, results };
  }

  /**
   * Starts a watch, and resolves when every later change of a key with the prefix will be yielded.
   * The watch resumes after a lost connection. It misses nothing, or throws `COMPACTED`: then read
   * the range, and watch `after` its revision. Leave the loop or abort the signal to end it.
   */
  async watch(
    prefix: Bytes,
    { after, ...options }: RequestOptions & { after?: number } = {},
  ): Promise<AsyncGenerator<Change, void>> {
    const request = { ...read("/v1/watch", options), query: { prefix, after } };
    const events = follow(this.#transport, request);
    const watch = (async function* () {
      let hasStarted = false;
      for await (const { data } of events) {
        // A generator that has not begun runs no code when it is closed, and would keep the socket.
        if (!hasStarted) yield; // for the event `start`
        hasStarted = true;
        const { changes = [] } = data as { changes?: { deleted?: true; revision: number }[] };
        for (const change of changes) {
          const value = change.deleted ? undefined : bytesField(change, "value");
          const { key, rawKey } = keyIn(change);
          yield { key, rawKey, value, revision: change.revision };
        }
      }
    })();
    await watch.next();
    return watch as AsyncGenerator<Change, void>;
  }

  async #write(method: "PUT" | "DELETE", key: Bytes, body: Bytes, options: WriteOptions) {
    const { ifRevision } = options;
    const headers: Record<string, string> =
      ifRevision === undefined ? {} : { "if-match": `"${ifRevision}"` };
    const request = { ...options, method, path: "/v1/kv", query: { key }, headers, body };
    const response = await this.#transport.fetch({ ...request, accept: [404, 412] });
    const written = JSON.parse(response.body.toString()) as { ok: boolean; revision: number };
    if (response.status !== 412) return written;
    const text = `the key has revision ${written.revision}, not ${String(ifRevision)}`;
    throw new PartiError(text, "CONFLICT", "no");
  }
}

function read(path: string, { timeoutMs, signal }: RequestOptions): Request {
  return { method: "GET", path, timeoutMs, signal, repeatable: true };
}

/** Returns the key of an entry or a change. A key that arrives as text needs no decoding. */
function keyIn(item: object): { key: string; rawKey: Buffer } {
  const rawKey = bytesField(item, "key");
  return { key: (item as { key?: string }).key ?? rawKey.toString(), rawKey };
}

function encode(item: Compare | Action): object {
  const { key, value, ...rest } = item as { key: Bytes; value?: Bytes };
  return {
    ...rest,
    key_base64: toBytes(key, "key").toString("base64"),
    value_base64: value === undefined ? undefined : toBytes(value, "value").toString("base64"),
  };
}
