/** HTTP requests to the sidecar, with deadlines and the retries that are safe. */

import { Agent, type IncomingMessage, request as httpRequest } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { WorkerDied } from "./deaths.js";
import { EntityError, type Executed, PartiError } from "./errors.js";
import type { LogSink } from "./logger.js";
import { CONNECTIONS_MAX, Pool, REFUSED } from "./pool.js";
import { type Span, spanMs } from "./times.js";
import { type Bytes, checkParsed, parseExactly, toBytes } from "./values.js";

const TIMEOUT_MS = 10_000;
const TIMEOUT_MS_MAX = 3_600_000;
/** How long after a deadline the sidecar's answer is still awaited; it tells what has run. */
const GRACE_MS = 2000;
/** With less time left, a repeat after a full limit would end unknown. */
const REPEAT_LEFT_MS_MIN = 100;
const IDLE_MS = 60_000;
const PAUSE_MS = 20;
const PAUSE_MS_MAX = 1000;
const TRANSIENT = new Set([
  "CONNECTION_LOST",
  "DRAINING",
  "NO_LEADER",
  "NOT_READY",
  "OVERLOADED",
  "PARKING_FULL",
  "PROPOSAL_DROPPED",
]);

export interface RequestOptions {
  /** The default is 10 seconds. */
  timeoutMs?: Span;
  /** Stops the wait. The request may still run. */
  signal?: AbortSignal;
}

export type Query = Record<string, Bytes | number | boolean | undefined>;

export interface Request extends RequestOptions {
  method: "GET" | "POST" | "PUT" | "DELETE";
  path: string;
  /** The key, partition or entity for which it may wait. The store has none. */
  target?: string;
  query?: Query;
  headers?: Record<string, string>;
  body?: Bytes;
  /** Statuses that are results, besides 200. */
  accept?: number[];
  /** Whether the request may be sent again although it may have run. */
  repeatable?: boolean;
  /** Whether it bypasses the limit on connections, because other requests may wait for it. */
  unqueued?: boolean;
  /** Is called before each attempt. */
  onAttempt?: () => void;
}

export interface Response {
  status: number;
  headers: IncomingMessage["headers"];
  body: Buffer;
}

type Read<T> = (message: IncomingMessage) => Promise<T>;

export class Transport {
  readonly #url: URL;
  readonly #pool = new Pool();
  readonly #agent = new Agent({ keepAlive: true, timeout: IDLE_MS });

  constructor(
    url: string | undefined,
    readonly logger?: LogSink,
  ) {
    if (!url?.startsWith("http://")) {
      const remedy = "set PARTI_URL to the sidecar's HTTP address";
      throw new TypeError(`${JSON.stringify(url ?? "")} is not an HTTP URL: ${remedy}`);
    }
    this.#url = new URL(url);
  }

  /** Returns the whole response. Rejects with a `PartiError`, or with the signal's reason. */
  fetch(request: Request): Promise<Response> {
    return this.#retry(request, readResponse);
  }

  /** Returns the parsed body of the response. */
  async json<T>(request: Request): Promise<T> {
    return parseJson((await this.fetch(request)).body.toString()) as T;
  }

  /** Returns a response whose body is still arriving. The caller must destroy it. */
  open(request: Request): Promise<IncomingMessage> {
    return this.#retry({ ...request, unqueued: true }, (message) => Promise.resolve(message));
  }

  async #retry<T>(request: Request, read: Read<T>): Promise<T> {
    const timeoutMs = spanMs(request.timeoutMs, "timeoutMs") ?? TIMEOUT_MS;
    if (!(timeoutMs > 0)) throw new TypeError(`timeoutMs must be positive, not ${timeoutMs}`);
    const deadline = performance.now() + Math.min(timeoutMs, TIMEOUT_MS_MAX);
    let doubt: PartiError | undefined;
    for (let pauseMs = PAUSE_MS; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
      try {
        return await this.#attemptInTurn(request, deadline, read);
      } catch (error) {
        if (!(error instanceof PartiError)) throw error;
        const safe = error.executed === "no" || request.repeatable;
        let leftMs = deadline - performance.now();
        if (request.target && ["OVERLOADED", "PARKING_FULL"].includes(error.reason)) {
          request = { ...request, target: REFUSED };
          leftMs -= REPEAT_LEFT_MS_MIN;
        }
        if (!(safe && TRANSIENT.has(error.reason) && pauseMs < leftMs)) {
          if (!doubt || error.executed !== "no") throw error;
          throw new PartiError(`${doubt.message}; then: ${error.message}`, error.reason, "unknown");
        }
        if (error.executed !== "no") doubt = error;
        await pause(pauseMs * (0.5 + Math.random() / 2), request.signal);
      }
    }
  }

  /** Makes an attempt once the pool has a connection for it. */
  async #attemptInTurn<T>(request: Request, deadline: number, read: Read<T>): Promise<T> {
    const { target = "", signal, headers } = request;
    const timeoutMs = deadline - performance.now();
    if (request.unqueued) return this.#attempt(request, timeoutMs, read);
    signal?.throwIfAborted();
    if (!this.#pool.take(target) && !(await this.#pool.wait(target, deadline, signal))) {
      signal?.throwIfAborted();
      const text = `it waited too long for one of this client's ${CONNECTIONS_MAX} connections`;
      throw new PartiError(`overloaded: ${text}`, "DEADLINE_EXCEEDED", "no");
    }
    if (this.#pool.crowded) request = { ...request, headers: { ...headers, "parti-crowded": "1" } };
    const leftMs = deadline - performance.now();
    let late = false;
    try {
      return await this.#attempt(request, leftMs, read);
    } catch (error) {
      late = error instanceof PartiError && error.reason === "DEADLINE_EXCEEDED";
      throw error;
    } finally {
      this.#pool.release(target, timeoutMs, leftMs, late);
    }
  }

  async #attempt<T>(request: Request, leftMs: number, read: Read<T>): Promise<T> {
    const { method, headers, signal } = request;
    signal?.throwIfAborted();
    request.onAttempt?.();
    const query = encodeQuery({ ...request.query, timeout_ms: Math.max(1, Math.ceil(leftMs)) });
    const body = toBytes(request.body ?? "", "the data");
    const path = `${request.path}?${query}`;
    const outgoing = httpRequest(this.#url, { method, path, headers, agent: this.#agent });
    let executed: Executed = "no";
    outgoing.on("socket", (socket) => {
      if (socket.connecting) socket.once("connect", () => (executed = "unknown"));
      else executed = "unknown";
    });
    let timer: NodeJS.Timeout | undefined;
    let abort = () => {};
    try {
      return await new Promise<T>((resolve, reject) => {
        const fail = (reason: string, text: string) => {
          reject(new PartiError(`the sidecar at ${this.#url.host}: ${text}`, reason, executed));
          outgoing.destroy();
        };
        const lost = (error: Error) => fail("CONNECTION_LOST", error.message);
        timer = setTimeout(fail, leftMs + GRACE_MS, "DEADLINE_EXCEEDED", "no answer in time");
        abort = () => {
          reject(signal?.reason as Error);
          outgoing.destroy();
        };
        signal?.addEventListener("abort", abort);
        outgoing.on("error", lost).end(body);
        outgoing.on("response", (message) => {
          const status = message.statusCode ?? 0;
          if (status === 200 || request.accept?.includes(status)) read(message).then(resolve, lost);
          else readResponse(message).then((response) => reject(failureOf(response)), lost);
        });
      });
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }
}

/** Waits, or rejects with the signal's reason. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  await sleep(ms, undefined, { signal }).catch(() => signal?.throwIfAborted());
}

/** Returns whether a request that failed with this error may succeed later. */
export function isTransient(error: unknown): boolean {
  if (!(error instanceof PartiError)) return false;
  return TRANSIENT.has(error.reason) || error.reason === "DEADLINE_EXCEEDED";
}

/** Parses JSON from the sidecar. Throws if a number in it was rounded. */
export function parseJson(json: string, name = "result"): unknown {
  try {
    const { value, suspect } = parseExactly(json);
    if (suspect) checkParsed(value, name);
    return value;
  } catch (error) {
    throw new PartiError((error as Error).message, "INVALID_ARGUMENT", "yes");
  }
}

/** Returns the error that the sidecar describes with `error` and `args`, or with a `reason`. */
export function errorOf(fields: object): EntityError | PartiError {
  const { error, args = [] } = fields as { error?: string; args?: unknown[] };
  if (error !== undefined) return new EntityError(error, ...args);
  const { reason = "INTERNAL", executed, message } = fields as Record<string, string | undefined>;
  const known = executed === "NO" ? "no" : executed === "YES" ? "yes" : "unknown";
  const { worker_died_ms: atMs } = fields as { worker_died_ms?: number };
  if (atMs === undefined) return new PartiError(message || reason, reason, known);
  return Object.assign(new WorkerDied(message || reason, reason, known), { atMs });
}

/** Percent-encodes text or bytes. */
export function escape(value: Bytes, name: string): string {
  if (typeof value === "string" && value.isWellFormed()) return encodeURIComponent(value);
  return toBytes(value, name).toString("hex").replace(/../g, "%$&");
}

function encodeQuery(query: Query): string {
  const pairs = Object.entries(query).map(([name, value]) => {
    if (value === undefined) return "";
    const plain = typeof value === "number" || typeof value === "boolean";
    return `${name}=${plain ? String(value) : escape(value, name)}`;
  });
  return pairs.filter(Boolean).join("&");
}

function readResponse(message: IncomingMessage): Promise<Response> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    const { statusCode: status = 0, headers } = message;
    message.on("data", (chunk: Buffer) => chunks.push(chunk)).on("error", reject);
    message.on("end", () => resolve({ status, headers, body: Buffer.concat(chunks) }));
  });
}

function failureOf({ status, headers, body }: Response): Error {
  const text = body.toString();
  try {
    if (status === 422 || headers["parti-reason"])
      return errorOf(parseJson(text, "the error") as object);
  } catch (error) {
    return error as Error;
  }
  // The HTTP server refuses some requests itself, before a route sees them.
  const message = `HTTP status ${status}: ${text.slice(0, 1000)}`;
  if (status >= 500) return new PartiError(message, "INTERNAL", "unknown");
  return new PartiError(message, status === 413 ? "PAYLOAD_TOO_LARGE" : "INVALID_ARGUMENT", "no");
}
