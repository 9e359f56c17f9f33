/** The errors of the SDK. */

import { type Span, spanMs } from "./times.js";

const RETRY_AFTER_MS_MAX = 365 * 86_400_000;

/** Whether a failed request ran. Only after `"no"` is it safe to send a plain message again. */
export type Executed = "no" | "yes" | "unknown";

/** A request failed. */
export class PartiError extends Error {
  override name = "PartiError";

  constructor(
    message: string,
    /** The machine-readable cause, such as `HANDLER_FAILED` or `DEADLINE_EXCEEDED`. */
    readonly reason: string,
    readonly executed: Executed,
    /** For an entity call, the id under which it can be repeated without a second effect. */
    public callId?: string,
  ) {
    super(message);
  }
}

/** An expected error of an entity's method: nothing is saved, and the caller gets it too. */
export class EntityError extends Error {
  override name = "EntityError";
  /** Plain data that travels with the error. */
  readonly args: unknown[];

  constructor(
    /** The name by which callers tell errors apart; in Python, the class name. */
    readonly code: string,
    ...args: unknown[]
  ) {
    super(code);
    this.args = args;
  }
}

/**
 * Throw it in a reminder or tell to undo the turn and retry it after `delay`. It is neither logged
 * nor counted as a failure, but `attempt` grows, and the sender's later tells to this entity wait.
 * The delay is at least a millisecond and at most a year. In a call, it is an error like any other.
 */
export class RetryAfter extends Error {
  override name = "RetryAfter";
  readonly delayMs: number;

  /** `parti entities reminders` shows the `cause` of the options. */
  constructor(delay: Span, options?: ErrorOptions) {
    const delayMs = spanMs(delay, "the delay of RetryAfter");
    if (delayMs === undefined || Number.isNaN(delayMs)) {
      throw new TypeError(`RetryAfter needs a number of milliseconds, not ${String(delayMs)}`);
    }
    super(`${delayMs} ms`, options);
    this.delayMs = Math.ceil(Math.max(1, Math.min(delayMs, RETRY_AFTER_MS_MAX)));
  }
}

/** @internal Returns the first error of a group of only expected ones, and any other unchanged. */
export function ungrouped(error: unknown): unknown {
  const members = error instanceof AggregateError ? error.errors.map(ungrouped) : [];
  const isExpected = (one: unknown) => one instanceof EntityError || one instanceof RetryAfter;
  return members.length && members.every(isExpected) ? members[0] : error;
}

/** A lock's session has expired or may have, so another holder may begin. */
export class LockLost extends Error {
  override name = "LockLost";
}

/** Makes `instanceof` hold also for the errors of another copy of this package. */
function shareAcrossCopies(type: { prototype: Error }, name: string): void {
  const brand = Symbol.for(`parti.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && brand in value;
    },
  });
}

shareAcrossCopies(PartiError, "PartiError");
shareAcrossCopies(EntityError, "EntityError");
shareAcrossCopies(RetryAfter, "RetryAfter");
shareAcrossCopies(LockLost, "LockLost");
