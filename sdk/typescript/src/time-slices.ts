/** Starts lines in time slices, so that turns that compute share the event loop with other work. */

import { setImmediate as nextIteration } from "node:timers/promises";

/** Lines that compute for this long let the answers of earlier ones leave. */
const SLICE_MS = 20;
/** An answer waits one iteration for unhandled rejections, and another for its write. */
const ANSWER_ITERATIONS = 3;
/** A slice of quick lines begins anew after this many, and a pause ends after as many iterations. */
const STEPS_MAX = 256;
/** A pause ends after this long, once the answers have left. */
const PAUSE_MS_MAX = 50;

/**
 * The total time that all queues have spent on lines that had to wait. A queue of calls does not
 * count it as other work: two queues would otherwise lengthen their slices in turn, without end.
 */
let resumedMs = 0;

/**
 * Starts lines, and pauses after each slice. The next slice lasts as long as other work took in
 * that pause. Otherwise a turn that computes in every iteration would starve the lines.
 *
 * Requests take turns, because a waiting line holds its entity's lock, which calls need.
 */
export class LineQueue {
  readonly #waiting = new Map<object, (() => void)[]>();
  #isPaused = false;
  #leftMs = SLICE_MS;
  #steps = 0;

  /** `otherWorkMs` is a clock that runs during the work with which the lines share the loop. */
  private constructor(private readonly otherWorkMs: () => number) {}

  /** Returns a queue for the calls of one request, which takes turns with the other queues. */
  static forCalls(): LineQueue {
    return new LineQueue(() => performance.now() - resumedMs);
  }

  /** Returns the queue for all reminders and tells, which gets as much time as all other work. */
  static forDue(): LineQueue {
    return new LineQueue(() => performance.now());
  }

  /** Calls `start` now, or in a later slice. It must not throw. */
  add(request: object, start: () => void): void {
    if (!this.#isPaused && this.#leftMs > 0) this.#run(start);
    else {
      const starts = this.#waiting.get(request) ?? [];
      starts.push(start);
      this.#waiting.set(request, starts);
      if (!this.#isPaused) void this.#drain();
    }
  }

  /** Calls `start`, and returns the time that it took. */
  #run(start: () => void): number {
    const beganMs = performance.now();
    start();
    const tookMs = performance.now() - beganMs;
    this.#leftMs -= tookMs;
    // Lines that are this quick never need a pause.
    if (++this.#steps >= STEPS_MAX && this.#leftMs > 0) this.#beginSlice(SLICE_MS);
    return tookMs;
  }

  #beginSlice(lengthMs: number): void {
    [this.#leftMs, this.#steps] = [lengthMs, 0];
  }

  async #drain(): Promise<void> {
    this.#isPaused = true;
    for (const [request, starts] of this.#waiting) {
      if (this.#leftMs <= 0) {
        const beforeMs = this.otherWorkMs();
        await pause();
        this.#beginSlice(Math.max(SLICE_MS, this.otherWorkMs() - beforeMs));
      }
      const start = starts.shift();
      this.#waiting.delete(request);
      if (starts.length > 0) this.#waiting.set(request, starts);
      if (start) resumedMs += this.#run(start);
    }
    this.#leftMs = Math.min(this.#leftMs, SLICE_MS);
    this.#isPaused = false;
  }
}

/** Leaves the event loop to other work. Node may accept only one connection in each iteration. */
async function pause(): Promise<void> {
  const untilMs = performance.now() + PAUSE_MS_MAX;
  for (let n = 0; n < ANSWER_ITERATIONS || (n < STEPS_MAX && performance.now() < untilMs); n++) {
    await nextIteration();
  }
}
