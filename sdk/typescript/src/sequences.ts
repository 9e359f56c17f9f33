/**
 * Tells apart the turns that one run of a shared method calls at one method of one entity. Their
 * ids differ only in a count, so a repeat in another order would give one call the answer of
 * another. They are therefore sent one after the other, and the receiver reports an id that it knows
 * with other arguments. A single call may still vary, as one with a timestamp does.
 */

import { PartiError } from "./errors.js";

/** The position of one call in a sequence. `leave` must follow `wait`, however that ends. */
export interface Place {
  /** Waits until the earlier calls are answered. Throws if one was taken for another. */
  wait: (signal?: AbortSignal) => Promise<void>;
  /** Notes that the answer belongs to an earlier call with other arguments. */
  differs: () => void;
  /** Lets the next call begin. Throws if the answer may belong to another call. */
  leave: () => void;
}

/** The turns of one method of one entity that a shared method calls without an id. */
export class Sequence {
  #last?: Promise<unknown>;
  #differs = false;

  constructor(private readonly title: string) {}

  /** Returns the place of the next call. */
  next(): Place {
    const previous = this.#last;
    let [release, differs] = [() => {}, false];
    this.#last = Promise.all([previous, new Promise<void>((resolve) => (release = resolve))]);
    return {
      wait: async (signal) => {
        signal?.throwIfAborted();
        let abort = () => {};
        const aborted = new Promise<void>((resolve) => (abort = resolve));
        signal?.addEventListener("abort", abort);
        await Promise.race([previous, aborted]);
        signal?.removeEventListener("abort", abort);
        signal?.throwIfAborted();
        if (this.#differs) throw this.#refusal();
      },
      differs: () => void (this.#differs = differs = true),
      leave: () => {
        release();
        if (differs && previous) throw this.#refusal();
      },
    };
  }

  #refusal(): PartiError {
    const cause = `a shared method is repeated, and calls ${this.title} in another order`;
    const remedy = "give each of these calls its own id";
    const text = `${cause} or with other arguments than before: ${remedy}`;
    return new PartiError(text, "CONFLICT", "no");
  }
}
