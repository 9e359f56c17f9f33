/** The running streams of a sandbox, and the ids of their events. */

import { createHash } from "node:crypto";
import { EventEmitter, once } from "node:events";
import type { Event } from "./caller.js";
import type { Emit } from "./dispatcher.js";

/**
 * One run of a streaming turn, which all callers with its id read from the start. While it has
 * readers, the turn waits at each chunk until one of them asks for the next. So what a test does in
 * the body of its loop happens before the turn continues.
 */
export class Run {
  /** The answer line of the turn. */
  readonly answer: Promise<string>;
  readonly #lines: string[] = [];
  readonly #changes = new EventEmitter().setMaxListeners(0);
  #readers = 0;
  #wanted = 0;
  #ended = false;

  constructor(
    readonly args: string,
    turn: (emit: Emit) => Promise<string>,
    /** Rolls the turn back when its last reader leaves. A resumable turn has none. */
    private readonly abandon?: () => void,
  ) {
    this.answer = turn((line) => this.#add(line));
    const end = () => {
      this.#ended = true;
      this.#changes.emit("change");
    };
    this.answer.then(end, end);
  }

  /** Yields the lines with the chunks, until the turn has ended. */
  async *read(): AsyncGenerator<string, void> {
    this.#readers++;
    try {
      for (let index = 0; ; index++) {
        this.#wanted = Math.max(this.#wanted, index + 1);
        await this.#until(() => index < this.#lines.length || this.#ended);
        const line = this.#lines[index];
        if (line === undefined) return;
        yield line;
      }
    } finally {
      const abandon = --this.#readers || this.#ended ? undefined : this.abandon;
      abandon?.();
      await this.#until(() => !abandon || this.#ended);
    }
  }

  #add(line: string): Promise<void> {
    const count = this.#lines.push(line);
    return this.#until(() => this.#wanted > count || !this.#readers || this.#ended);
  }

  /** Tells the others of a change, and waits for a condition. */
  async #until(condition: () => boolean): Promise<void> {
    this.#changes.emit("change");
    while (!condition()) await once(this.#changes, "change");
  }
}

/**
 * Yields the events for the chunks of a turn, except those up to the id `after`. An id is the count
 * of the chunks and their hash, so if this run differs from the one that was read, it yields all.
 */
export async function* eventsAfter(
  chunks: AsyncIterable<unknown>,
  after = "",
): AsyncGenerator<Event<unknown>, void> {
  const seenCount = Number(/^\d+/.exec(after)?.[0] ?? 0);
  let [count, hash, held] = [0, "", [] as Event<unknown>[]];
  for await (const value of chunks) {
    hash = digestOf([hash, value]);
    const id = `${++count}-${hash}`;
    held.push({ id, value, first: count === 1 });
    if (count < seenCount) continue;
    if (id !== after) yield* held;
    held = [];
  }
  yield* held;
}

/** Returns a hash of a value's JSON, as 32 hexadecimal digits. */
export function digestOf(value: unknown): string {
  return createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, 32);
}
