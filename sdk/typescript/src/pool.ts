/**
 * Shares a client's connections among the targets of its requests, such as keys and entities.
 *
 * A target gets a connection only while it has fewer than are free, so slow targets leave some for
 * the others. Very many slow targets could still take one each. Therefore a request that takes a
 * reserved connection is marked as crowded, and the sidecar refuses it if its partition is slow.
 * Its repeats never take a reserved one.
 */

export const CONNECTIONS_MAX = 1024;
/** The last connections, which are for targets that answer. */
const CONNECTIONS_RESERVED = 256;
const EXPIRY_LEAD_MS_MAX = 250;
/** The one target of all requests that the sidecar has refused as overloaded. */
export const REFUSED = "refused";

interface Waiter {
  deadline: number;
  timeoutMs: number;
  settle: (granted: boolean) => void;
}

interface Queue {
  waiters: Set<Waiter>;
  /** The timeout of the last request that waited in vain. */
  missedMs: number;
}

export class Pool {
  #free = CONNECTIONS_MAX;
  readonly #taken = new Map<string, number>();
  /** The targets with waiters, in the order in which they are served. */
  readonly #waiting = new Map<string, Queue>();
  /** Like that of a queue, for targets without a connection; 0 once nothing waits. */
  #missedMs = 0;

  /** Whether reserved connections are in use. */
  get crowded(): boolean {
    return this.#free < CONNECTIONS_RESERVED;
  }

  /** Takes a connection if the target may have one now. After true, call `release`. */
  take(target: string): boolean {
    if (!this.#hasRoom(target)) return false;
    this.#count(target, 1);
    return true;
  }

  /** Waits for a connection after `take` has failed, at most until shortly before the deadline. */
  wait(target: string, deadline: number, signal?: AbortSignal): Promise<boolean> {
    const timeoutMs = deadline - performance.now();
    const queue = this.#waiting.get(target) ?? { waiters: new Set(), missedMs: 0 };
    const { waiters } = queue;
    return new Promise((resolve) => {
      const settle = (granted: boolean) => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        waiters.delete(waiter);
        if (!waiters.size) this.#waiting.delete(target);
        if (!this.#waiting.size) this.#missedMs = 0;
        resolve(granted);
      };
      const abort = () => settle(false);
      const expire = () => {
        this.missed(target, timeoutMs);
        settle(false);
      };
      const leadMs = Math.min(timeoutMs / 10, EXPIRY_LEAD_MS_MAX);
      const timer = setTimeout(expire, Math.max(0, timeoutMs - leadMs));
      const waiter = { deadline, timeoutMs, settle };
      signal?.addEventListener("abort", abort);
      waiters.add(waiter);
      this.#waiting.set(target, queue);
    });
  }

  /** Records that a request has waited long and missed its deadline. */
  missed(target: string, timeoutMs: number): void {
    const queue = this.#waiting.get(target);
    if (queue) queue.missedMs = timeoutMs;
    if (this.#waiting.size) this.#missedMs = timeoutMs;
  }

  /** Returns a connection, and serves the waiting targets in turn. */
  release(released: string): void {
    this.#count(released, -1);
    for (const [target, queue] of this.#waiting) {
      if (!this.#free) return;
      if (!this.#hasRoom(target)) continue;
      this.#waiting.delete(target);
      this.#waiting.set(target, queue); // the loop comes to it again, after the others
      if (!this.#taken.has(target)) queue.missedMs = this.#missedMs;
      for (const { deadline, timeoutMs, settle } of queue.waiters) {
        // Once requests wait in vain, the oldest would always be sent too late for an answer.
        const timely = deadline - performance.now() > Math.min(timeoutMs, queue.missedMs) / 2;
        settle(timely && this.take(target));
        if (timely) break;
      }
    }
  }

  #hasRoom(target: string): boolean {
    const reserved = target === REFUSED ? CONNECTIONS_RESERVED : 0;
    return (this.#taken.get(target) ?? 0) < this.#free - reserved;
  }

  #count(target: string, change: number): void {
    const taken = (this.#taken.get(target) ?? 0) + change;
    this.#free -= change;
    if (taken) this.#taken.set(target, taken);
    else this.#taken.delete(target);
  }
}
