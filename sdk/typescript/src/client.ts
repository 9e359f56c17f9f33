/** The client of a sidecar's HTTP API. */

import { type Call, Caller, type Event, invocations } from "./caller.js";
import { deathHeader } from "./deaths.js";
import type { CallOptions, Calls, Kind } from "./entity.js";
import { PartiError } from "./errors.js";
import { follow, readEvents, Reconnects } from "./events.js";
import { httpHeaders } from "./headers.js";
import { acquire, type Holder, type Lock, type LockOptions, tryAcquire } from "./locks.js";
import type { LogSink } from "./logger.js";
import { Store } from "./store.js";
import type { Request, RequestOptions } from "./transport.js";
import { escape, isTransient, parseJson, pause, Transport } from "./transport.js";
import { type Bytes, bytesField } from "./values.js";

const STREAM_TIMEOUT_MS = 30_000;

/** A key, whose partition gets the message, or a partition. */
export type Target = Bytes | { partition: number };

export interface ClientOptions {
  /** Receives the warning about a stream that keeps being interrupted. The default is `console`. */
  logger?: LogSink | undefined;
}

export interface SendOptions extends RequestOptions {
  headers?: Record<string, string>;
  /** Allows the message to be sent again although it may have run. */
  idempotent?: boolean;
}

export interface Reply {
  data: Buffer;
  partition: number;
  /** The epoch under which the message ran, which is also its fencing token. */
  epoch: number;
}

/** A server-sent event of the call route. */
interface ChunkEvent {
  id: string | undefined;
  data: { chunk?: unknown; first?: boolean; undefined?: boolean };
}

/** A client of the sidecar in this pod. Idle connections do not keep the process alive. */
export class Client extends Caller {
  readonly store: Store;
  readonly #transport: Transport;

  /** `url` is the sidecar's HTTP address. The default is `PARTI_URL`. */
  constructor(url = process.env.PARTI_URL, options?: ClientOptions) {
    super();
    this.#transport = new Transport(url, options?.logger);
    this.store = new Store(this.#transport);
  }

  /** Sends a message to the owner of a partition, and returns the reply. */
  async send(to: Target, data: Bytes, options: SendOptions = {}): Promise<Reply> {
    const { headers, body } = await this.#transport.fetch(message("/v1/send", to, data, options));
    const [partition, epoch] = [headers["parti-partition"], headers["parti-epoch"]];
    return { data: body, partition: Number(partition), epoch: Number(epoch) };
  }

  /**
   * Sends a message, and yields the chunks of its reply. Leaving the loop cancels the handler.
   * `timeoutMs` covers the whole stream, and is 30 seconds by default.
   */
  async *stream(to: Target, data: Bytes, options: SendOptions = {}): AsyncGenerator<Buffer, void> {
    const timeoutMs = options.timeoutMs ?? STREAM_TIMEOUT_MS;
    const request = message("/v1/stream", to, data, { ...options, timeoutMs });
    for await (const event of readEvents(await this.#transport.open(request), options.signal)) {
      yield bytesField(event.data, "data");
    }
  }

  /** Waits for a lock. Waiters are served in order of arrival. */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#transport, name, options);
  }

  /** Returns a lock if it is free, and `undefined` otherwise. */
  tryLock(name: string, options: LockOptions = {}): Promise<Lock | undefined> {
    return tryAcquire(this.#transport, name, options);
  }

  /** Runs `work` under a lock and releases it. Rejects with `LockLost` if it was lost meanwhile. */
  async withLock<T>(
    name: string,
    work: (lock: Lock) => T | Promise<T>,
    options: LockOptions = {},
  ): Promise<T> {
    const lock = await this.lock(name, options);
    try {
      return await work(lock);
    } finally {
      await lock.release();
    }
  }

  /** Waits until this candidate leads an election. Releasing the lock resigns. */
  elect(name: string, value: Bytes, options: LockOptions = {}): Promise<Lock> {
    return this.lock(name, { ...options, value });
  }

  /** Returns the holder of a lock or the leader of an election, or `undefined`. */
  async holder(name: string, options: RequestOptions = {}): Promise<Holder | undefined> {
    const request: Request = { ...options, method: "GET", path: "/v1/lock", query: { name } };
    return holderOf(await this.#transport.json({ ...request, repeatable: true }));
  }

  /** Yields the holder of a lock now and whenever it changes. It may skip a short-lived one. */
  async *observe(name: string, options: RequestOptions = {}): AsyncGenerator<Holder | undefined> {
    const request: Request = { ...options, method: "GET", path: "/v1/lock/watch", query: { name } };
    let token: number | undefined = -1;
    for await (const { data } of follow(this.#transport, request)) {
      const holder = holderOf(data);
      if (holder?.token !== token) yield holder;
      token = holder?.token;
    }
  }

  /** @internal */
  protected async perform(call: Call): Promise<unknown> {
    const { headers, body } = await this.#transport.fetch(callRequest(call));
    return headers["parti-undefined"] && call.keepsUndefined
      ? undefined
      : parseJson(body.toString());
  }

  /** @internal With `after`, it repeats an interrupted call until the timeout. */
  protected async *performStream(call: Call): AsyncGenerator<Event<unknown>, void> {
    const deadline = performance.now() + call.timeoutMs;
    let [{ after, timeoutMs }, interrupted] = [call, false];
    let died: object | undefined;
    const reconnects = new Reconnects(this.#transport.logger);
    for (;;) {
      let first = !after;
      try {
        for await (const { id = "", data } of this.#events({ ...call, timeoutMs }, died, after)) {
          yield { id, value: data.chunk, first: first || data.first === true };
          [first, after] = [false, id];
        }
        return;
      } catch (error) {
        died = deathHeader(error) ?? died;
        const pauseMs = reconnects.pauseMs(error);
        timeoutMs = deadline - performance.now() - pauseMs;
        if (call.after === undefined || !isInterruption(error) || isShed(error) || timeoutMs <= 0) {
          if (!interrupted || !(error instanceof PartiError) || error.executed !== "no")
            throw error;
          const text = `the stream was interrupted; then: ${error.message}`;
          throw new PartiError(text, error.reason, "unknown");
        }
        interrupted ||= (error as PartiError).executed !== "no";
        await pause(pauseMs, call.signal);
      }
    }
  }

  async *#events(call: Call, died?: object, after?: string): AsyncGenerator<ChunkEvent, void> {
    const request = callRequest(call);
    const last = after ? { "last-event-id": escape(after, "after") } : undefined;
    request.headers = { ...request.headers, accept: "text/event-stream", ...last, ...died };
    yield* readEvents(await this.#transport.open(request), call.signal);
  }

  /** @internal Subscribes again after a move and after each timeout, if there was a result. */
  protected async *performWatch(call: Call): AsyncGenerator<Event<unknown>, void> {
    let last = call.after;
    let died: object | undefined;
    const reconnects = new Reconnects(this.#transport.logger);
    for (;;) {
      let answered = false;
      try {
        for await (const { data, id = "" } of this.#events(call, died)) {
          // Each subscription begins with the latest result. Its id changes with the state, also
          // if the result does not.
          const value = data.undefined && call.keepsUndefined ? undefined : data.chunk;
          if (answered || id !== last) yield { id, value, first: false };
          [answered, last] = [true, id];
        }
        return;
      } catch (error) {
        if (!answered || !isInterruption(error)) throw error;
        died = deathHeader(error) ?? died;
        await pause(reconnects.pauseMs(error), call.signal);
      }
    }
  }

  /** @internal */
  protected performCancel(call: Call): Promise<boolean> {
    return this.#transport.json({ ...callRequest(call), method: "DELETE", unqueued: true });
  }
}

let shared: Client | undefined;

/** @internal Returns the client of `PARTI_URL`, which is created on first use. */
export function defaultClient(): Client {
  return (shared ??= new Client());
}

/**
 * Returns the methods of an entity, as `Client.entity` does, through the sidecar at `PARTI_URL`.
 * A shared method uses `c.call` instead: this function finds the method that calls it through the
 * asynchronous context, which a queue or a limiter can change.
 */
export function call<Methods>(
  kind: Kind<Methods>,
  key: string,
  options?: CallOptions | string,
): Calls<Methods> {
  const caller = invocations.getStore()?.environment.caller() ?? defaultClient();
  return caller.entity(kind, key, options);
}

/** Returns whether a stream that failed with this error may continue in another request. */
function isInterruption(error: unknown): boolean {
  const lost = error instanceof PartiError && /^(OWNER|WORKER)_LOST$/.test(error.reason);
  return lost || isTransient(error);
}

/** Returns whether a call was refused for lack of time. A repeat would have even less. */
function isShed(error: unknown): boolean {
  const { reason, executed } = error as PartiError;
  return reason === "DEADLINE_EXCEEDED" && executed === "no";
}

function callRequest(call: Call): Request {
  const { kind, method, key, id, generated, depth, args, timeoutMs, signal } = call;
  const headers = httpHeaders(call.headers);
  const path = `/v1/entities/${escape(kind, "kind")}/${escape(method, "method")}`;
  const retries = { timeoutMs, signal, repeatable: true, unqueued: depth > 0 };
  const query = { key, id, generated, depth };
  // A shared call need not wait for a connection behind the entity's turns.
  const target = `${call.shared ? "shared " : ""}${kind}/${key}`;
  return { method: "POST", path, target, query, headers, body: args, ...retries };
}

function message(path: string, to: Target, body: Bytes, options: SendOptions): Request {
  const { timeoutMs, signal, idempotent } = options;
  const byPartition = typeof to === "object" && "partition" in to;
  const target = byPartition ? `${to.partition}:` : `:${String(to)}`;
  const headers = httpHeaders(options.headers);
  const query = { ...(byPartition ? to : { key: to }), idempotent };
  const retries = { timeoutMs, signal, repeatable: idempotent };
  return { method: "POST", path, target, query, headers, body, ...retries };
}

function holderOf(state: object): Holder | undefined {
  const { held, token } = state as { held: boolean; token: number };
  return held ? { token, value: bytesField(state, "value") } : undefined;
}
