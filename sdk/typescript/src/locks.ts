/** Locks and elections. An election is a lock whose holder publishes a value. */

import { LockLost, PartiError } from "./errors.js";
import { OUTAGE_MS_MAX } from "./events.js";
import { type Span, spanMs } from "./times.js";
import { isTransient, pause, type Query, type Request, type Transport } from "./transport.js";
import type { Bytes } from "./values.js";

const TTL_MS = 10_000;
const WAIT_MS = 10_000;
const RELEASE_MS = 5000;
const RETRY_MS = 50;

export interface LockOptions {
  /** How long the lock outlives a holder that has crashed. The default is 10 seconds. */
  ttlMs?: Span;
  /** What `holder` and `observe` show to others. */
  value?: Bytes;
  /** Stops the wait for the lock, as in `AbortSignal.timeout(5000)`. */
  signal?: AbortSignal;
}

/** The holder of a lock, or the leader of an election. */
export interface Holder {
  token: number;
  value: Buffer;
}

interface Grant {
  held: boolean;
  session?: number;
  token: number;
  /** On the clock of `performance.now()`. */
  validUntil: number;
}

/** A held lock. It is renewed in the background until `release`, or the end of `await using`. */
export class Lock {
  readonly #lost = new AbortController();
  readonly #ended = new AbortController();
  readonly #transport: Transport;
  readonly #grant: Grant;
  #validUntil = 0;
  #expiry?: NodeJS.Timeout;

  /** @internal */
  constructor(
    readonly name: string,
    transport: Transport,
    grant: Grant,
  ) {
    [this.#transport, this.#grant] = [transport, grant];
    this.#extend(grant.validUntil);
    void this.#renew();
  }

  /** Aborts with a `LockLost` before the next holder can begin, unless this process is blocked. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** Whether the lock is held. It reads the clock, so it is also right after a long pause. */
  get held(): boolean {
    if (performance.now() >= this.#validUntil) this.#lose("it was not renewed in time");
    return !this.#ended.signal.aborted;
  }

  /** The fencing token, which rises from holder to holder. Throws `LockLost` unless `held`. */
  get token(): number {
    if (this.held) return this.#grant.token;
    this.signal.throwIfAborted();
    throw new LockLost(`the lock ${this.name} was released`);
  }

  /** Releases the lock. Rejects with `LockLost` if it was lost before. */
  async release(): Promise<void> {
    if (this.held) this.#end();
    await release(this.#transport, this.#grant.session);
    this.signal.throwIfAborted();
  }

  /** Does what `release` does, at the end of a block with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  async #renew(): Promise<void> {
    const { signal } = this.#ended;
    let pauseMs = (this.#validUntil - performance.now()) / 3;
    while (this.held) {
      try {
        await pause(pauseMs, signal);
        const timeoutMs = Math.max(RETRY_MS, (this.#validUntil - performance.now()) / 2);
        const request = { ...post("renew", { session: this.#grant.session }), timeoutMs, signal };
        this.#extend((await ask(this.#transport, request)).validUntil);
        pauseMs = (this.#validUntil - performance.now()) / 3;
      } catch (error) {
        if (isSessionOver(error)) this.#lose("its session has expired");
        pauseMs = RETRY_MS;
      }
    }
  }

  #extend(validUntil: number): void {
    if (this.#ended.signal.aborted) return;
    this.#validUntil = validUntil;
    clearTimeout(this.#expiry);
    const expire = () => this.#lose("it was not renewed in time");
    this.#expiry = setTimeout(expire, Math.max(0, validUntil - performance.now()));
  }

  #lose(why: string): void {
    if (this.#ended.signal.aborted) return;
    this.#end();
    this.#lost.abort(new LockLost(`the lock ${this.name} is lost: ${why}`));
  }

  #end(): void {
    clearTimeout(this.#expiry);
    this.#ended.abort();
  }
}

/** @internal Returns the lock if it is free. */
export async function tryAcquire(transport: Transport, name: string, options: LockOptions) {
  options.signal?.throwIfAborted();
  // Not repeatable: a repeat would find the lock taken by the first attempt.
  const request = { ...acquisition(name, options, { wait_ms: 0 }), repeatable: false };
  const grant = await ask(transport, request);
  if (isValid(grant)) return new Lock(name, transport, grant);
  if (grant.session) await release(transport, grant.session);
  return undefined;
}

/** @internal Waits in the lock's queue, and leaves the queue if the wait fails. */
export async function acquire(transport: Transport, name: string, options: LockOptions) {
  let session: number | undefined;
  let answeredAt = performance.now();
  try {
    for (;;) {
      options.signal?.throwIfAborted();
      // The first request hardly waits and is not aborted, so that its session can be released.
      const request = acquisition(name, options, { session, wait_ms: session ? WAIT_MS : 1 });
      if (session) Object.assign(request, { timeoutMs: 2 * WAIT_MS, signal: options.signal });
      try {
        const grant = await ask(transport, request);
        if (isValid(grant)) return new Lock(name, transport, grant);
        [session, answeredAt] = [grant.session, performance.now()];
      } catch (error) {
        if (isSessionOver(error)) session = undefined;
        else if (!isTransient(error) || performance.now() - answeredAt > OUTAGE_MS_MAX) throw error;
        await pause(RETRY_MS, options.signal);
      }
    }
  } catch (error) {
    if (session) await release(transport, session);
    throw error;
  }
}

/** Acquires or renews. The validity counts from before the attempt that was answered. */
async function ask(transport: Transport, request: Request): Promise<Grant> {
  let sentAt = 0;
  const onAttempt = () => (sentAt = performance.now());
  const grant = await transport.json<Grant & { valid_ms: number }>({ ...request, onAttempt });
  return { ...grant, validUntil: sentAt + grant.valid_ms };
}

/** Whether the lock was granted, and the grant has not expired during a pause of this process. */
function isValid(grant: Grant): boolean {
  return grant.held && performance.now() < grant.validUntil;
}

/** Ends a session. A failure is ignored, because the session then expires. */
async function release(transport: Transport, session: number | undefined): Promise<void> {
  const request = { ...post("release", { session }), timeoutMs: RELEASE_MS };
  await transport.fetch(request).catch(() => undefined);
}

function acquisition(name: string, options: LockOptions, more: Query): Request {
  const ttlMs = spanMs(options.ttlMs, "ttlMs") ?? TTL_MS;
  return { ...post("acquire", { name, ttl_ms: Math.ceil(ttlMs), ...more }), body: options.value };
}

function post(action: string, query: Query): Request {
  return { method: "POST", path: `/v1/lock/${action}`, query, repeatable: true, unqueued: true };
}

function isSessionOver(error: unknown): boolean {
  return error instanceof PartiError && error.reason === "SESSION_OVER";
}
