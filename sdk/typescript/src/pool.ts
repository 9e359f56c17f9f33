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

/**
 * Decides when a queue refuses requests that have used half of their time. It is the rule of
 * `parti_shard/messages/shedding.py`, and ends when nothing waits.
 */
class Cutoff {
  answered = 0;
  /** The longest timeout that a request has missed after a long wait. */
  #timeoutMs = 0;
  #since = 0;

  missed(timeoutMs: number): void {
    this.#timeoutMs = Math.max(this.#timeoutMs, timeoutMs);
    [this.#since, this.answered] = [performance.now(), 0];
  }

  /** Decides on the first of the `waiting` requests, while `ahead` others are unanswered. */
  refuses({ deadline, timeoutMs }: Waiter, waiting: number, ahead: number): boolean {
    const [spanMs, leftMs] = [performance.now() - this.#since, deadline - performance.now()];
    if (leftMs > Math.min(timeoutMs, this.#timeoutMs) / 2) return false;
    if (leftMs <= 0 || spanMs < this.#timeoutMs / 2) return true;
    const eachMs = spanMs / Math.max(1, this.answered);
    return (ahead + 1) * eachMs > leftMs || (ahead + waiting) * eachMs > timeoutMs;
  }
}

export class Pool {
  readonly #size: number;
  #free: number;
  readonly #taken = new Map<string, number>();
  /** The targets with waiters, in the order in which they are served. */
  readonly #waiting = new Map<string, { waiters: Set<Waiter>; cutoff: Cutoff }>();
  #waitingCount = 0;
  /** For the targets without a connection. */
  #cutoff = new Cutoff();

  constructor(size = CONNECTIONS_MAX) {
    this.#size = this.#free = size;
  }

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
    const queue = this.#waiting.get(target) ?? { waiters: new Set(), cutoff: new Cutoff() };
    const { waiters } = queue;
    return new Promise((resolve) => {
      const settle = (granted: boolean) => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        waiters.delete(waiter);
        if (!waiters.size) this.#waiting.delete(target);
        this.#waitingCount--;
        resolve(granted);
      };
      const abort = () => settle(false);
      const leadMs = Math.min(timeoutMs / 10, EXPIRY_LEAD_MS_MAX);
      const timer = setTimeout(abort, Math.max(0, timeoutMs - leadMs));
      const waiter = { deadline, timeoutMs, settle };
      signal?.addEventListener("abort", abort);
      waiters.add(waiter);
      if (!this.#waitingCount++) this.#cutoff = new Cutoff();
      this.#waiting.set(target, queue);
    });
  }

  /**
   * Returns a connection, and serves the waiting targets in turn. The request had `leftMs` of its
   * timeout when it was sent, and is `late` if it was shed or has missed its deadline.
   */
  release(released: string, timeoutMs: number, leftMs: number, late: boolean): void {
    for (const cutoff of [this.#waiting.get(released)?.cutoff, this.#cutoff]) {
      if (cutoff) cutoff.answered++;
      if (late && leftMs < timeoutMs / 2) cutoff?.missed(timeoutMs);
    }
    this.#count(released, -1);
    for (const [target, queue] of this.#waiting) {
      if (!this.#free) return;
      if (!this.#hasRoom(target)) continue;
      this.#waiting.delete(target);
      this.#waiting.set(target, queue); // the loop comes to it again, after the others
      const taken = this.#taken.get(target);
      for (const waiter of queue.waiters) {
        const refused = taken
          ? queue.cutoff.refuses(waiter, queue.waiters.size, taken)
          : this.#cutoff.refuses(waiter, this.#waitingCount, this.#size - this.#free);
        waiter.settle(!refused && this.take(target));
        if (!refused) break;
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
