/** Ends the streams that seem to crash their workers. */

import { PartiError } from "./errors.js";

const CALL_DEATHS_MAX = 2;
/** One more, so that a fatal call does not end the subscriptions of its partition. */
const SUBSCRIPTION_DEATHS_MAX = CALL_DEATHS_MAX + 1;
/** A subscription that has lasted this long is not held responsible for a death. */
const EARLY_MS = 10_000;

/** A stream has ended because its worker's process did. */
export class WorkerDied extends PartiError {}

/** Counts the workers that have died with one stream. */
export class Deaths {
  #count = 0;

  /** Notes the error that has interrupted a stream. At the limit, it throws the final one. */
  count(error: unknown, limit = CALL_DEATHS_MAX): void {
    if (!(error instanceof WorkerDied) || ++this.#count < limit) return;
    const text = `${limit} workers died while they held this call, so it is not sent again`;
    throw new PartiError(text, "HANDLER_FAILED", "unknown");
  }

  /** The same for a subscription, which was interrupted this long after its first event. */
  countEarly(error: unknown, lastedMs: number): void {
    if (lastedMs >= EARLY_MS) this.#count = 0;
    else this.count(error, SUBSCRIPTION_DEATHS_MAX);
  }
}
