// The entities that the tests run in a sandbox, behind the HTTP server, and in a cluster.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { invocations, type Parent } from "../src/caller.js";
import { call, entity, EntityError, fanOut, log, remote, resumable } from "../src/index.js";

const { rawJSON } = JSON as JSON & { rawJSON: (text: string) => object };

/** Values that JSON would change, and the words by which each is refused. */
export const LOSSY: Record<string, [make: () => unknown, words: RegExp]> = {
  map: [() => new Map([[1, 2]]), /deep\[0\] is an instance of Map/],
  set: [() => new Set([1]), /deep\[0\] .* Set/],
  date: [() => new Date(), /deep\[0\] .* Date/],
  instant: [() => Temporal.Now.instant(), /deep\[0\] is an instance of Instant/],
  duration: [() => Temporal.Duration.from("PT1S"), /deep\[0\] is an instance of Duration/],
  raw: [() => rawJSON("9007199254740993"), /deep\[0\] is a result of JSON\.rawJSON/],
  bytes: [() => Buffer.from("a"), /deep\[0\] .* Buffer/],
  instance: [() => new URL("http://a"), /deep\[0\] .* URL/],
  nan: [() => NaN, /deep\[0\] is NaN/],
  infinity: [() => -Infinity, /deep\[0\] is -Infinity/],
  bigint: [() => 1n, /deep\[0\] is a bigint/],
  undefined: [() => undefined, /deep\[0\] is undefined/],
  hole: [() => new Array<number>(1), /deep\[0\]\[0\] is undefined/],
  property: [() => Object.assign([1], { more: 2 }), /deep\[0\]\.more is a property/],
  function: [() => ({ toJSON: () => 1 }), /deep\[0\]\.toJSON is a function/],
  symbol: [() => ({ [Symbol()]: 1 }), /deep\[0\] is keyed by a symbol/],
  surrogate: [() => "🍎".slice(0, 1), /deep\[0\] .* lone surrogate/],
  surrogateKey: [() => ({ "\ud800": 1 }), /deep\[0\] is keyed by a lone surrogate/],
  circle: [() => ((list: unknown[]) => (list.push(list), list))([]), /deep\[0\].* is circular/],
};

const NOTHING: unknown = null;
const lossy = (name: string) => ({ deep: [LOSSY[name]?.[0]()] });
const Self = remote<{
  add(n: number): number;
  descend(): number;
  trickle(n: number): number[];
  find(list: unknown[]): unknown;
}>("Probe");

export const Probe = entity("Probe", {
  state: { count: 0, kept: NOTHING, ticks: [] as number[] },
  turns: {
    add: (c, n: number) => (c.state.count += n),
    async slowlyAdd(c) {
      const before = c.state.count;
      await sleep(1);
      return (c.state.count = before + 1);
    },
    async *trickle(c, n: number) {
      yield (c.state.count += n);
    },
    keep: (c, value: unknown) => (c.state.kept = value),
    fail(c, expected: boolean) {
      c.state.count = 100;
      c.tell(Self, c.key).add(100);
      throw expected ? new EntityError("Refused", c.key, { n: 1 }) : new Error("broken");
    },
    lose(c, name: string, place: string) {
      c.state.count++;
      if (place === "state") c.state.kept = lossy(name);
      if (place === "tell") c.tell(Probe, c.key).keep(lossy(name));
      if (place === "reminder") c.remind("keep", { afterMs: 0, args: [lossy(name)] });
      if (place === "error") throw new EntityError("Lossy", lossy(name));
      return place === "result" ? lossy(name) : null;
    },
    raise(_, value: unknown): never {
      throw new EntityError("Raised", value);
    },
    pass(c, key: string, n: number) {
      c.tell(Self, key).add(n);
    },
    plan(c, method: string, reminder: object) {
      c.remind(method as "add", reminder);
    },
    unplan: (c, name: string) => c.cancelReminder(name),
    tick: (c) => c.state.ticks.push(c.missedTicks),
    erase: (c) => c.deleteState(),
    forget(c) {
      c.tell(Self, c.key).add(100);
      c.remind("add", { afterMs: 0, args: [100] });
      c.tell(Self, `${c.key} other`).add(1);
      c.eraseEntity();
      c.remind("add", { afterMs: 50, args: [7], name: "after" });
    },
    wait: (c) => call(Self, c.key).add(1),
    async *spell(c, word: string) {
      c.state.count++;
      for (const letter of word) {
        if (letter === "!") throw new EntityError("Shouted");
        if (letter === "." && !c.signal.aborted) await once(c.signal, "abort");
        yield letter;
      }
    },
  },
  shared: {
    /** Calls a method of its own entity, and returns the error if there is one. */
    relay: (c, method: "add" | "trickle", id?: string) =>
      c.call(Self, c.key, id)[method](1).catch(String),
    read: (c) => c.state,
    change: (c) => (c.state.ticks as number[]).push(1),
    find: (_, list: unknown[]) => list[0],
    findAll: (c): Promise<unknown> => Promise.all([call(Probe, c.key).find([])]),
    descend: (c) => call(Self, c.key).descend(),
  },
  watches: {
    counts: (c) => c.state.count,
    firstTick: (c) => c.state.ticks[0],
    alone: (_, topic: string) => ({ run: randomUUID(), topic }),
    together: fanOut((c, topic: string) => {
      if (topic === "fail" && c.state.count) throw new Error("no");
      return { run: randomUUID(), count: c.state.count, topic, headers: c.headers };
    }),
  },
});

const Reader = remote<{ headers(): Record<string, string>; note(): void }>("Journal");

export const Journal = entity("Journal", {
  state: { open: false },
  logs: { lines: log<unknown>(), notes: log<{ turnId: string; headers: object }>() },
  turns: {
    write: (c, ...lines: unknown[]) => lines.map((line) => c.logs.lines.append(line)),
    /** Runs steps such as `["read", -2]` on the log, and returns their results or errors. */
    async steps(c, ...steps: [name: string, ...args: unknown[]][]) {
      const { lines } = c.logs;
      const actions: Record<string, (...args: never[]) => unknown> = {
        append: (line: unknown) => lines.append(line),
        read: (start: number, limit?: number) => lines.read(start, limit),
        count: async (start: number) => (await lines.read(start)).length,
        drop: (position: number) => lines.dropBefore(position),
        erase: () => c.deleteState(),
        open: () => (c.state.open = true),
        bounds: () => [lines.first, lines.end],
        lose: (name: string) => lines.extend(["fine", lossy(name)]),
        fill: (count: number, size: number) => lines.extend(Array(count).fill("x".repeat(size))),
      };
      const results: unknown[] = [];
      for (const [name, ...args] of steps) {
        if (name === "fail") throw new EntityError("Failed");
        try {
          results.push((await actions[name]?.(...(args as never[]))) ?? null);
        } catch (error) {
          results.push(String(error));
        }
      }
      return results;
    },
    note: (c) => void c.logs.notes.append({ turnId: c.turnId, headers: c.headers }),
    forward(c) {
      c.tell(Reader, c.key).note();
      c.remind("note", { afterMs: 0 });
    },
    reveal(c): void {
      throw new Error(`turn ${c.turnId}`);
    },
    say: resumable(
      async function* (c, text: string) {
        c.logs.lines.append("begun");
        for (const word of text.split(" ")) {
          await sleep(word === "hmm" ? 600_000 : 20, undefined, { signal: c.signal });
          yield word;
        }
        c.logs.lines.append(text);
      },
      {
        onCancel(c, words, text) {
          c.logs.lines.append(`${words.map((word) => word.toUpperCase()).join()} of ${text}`);
          if (text.includes("bad")) throw new EntityError("Bad");
        },
      },
    ),
  },
  shared: {
    page: (c, start: number, limit?: number) => c.logs.lines.read(start, limit),
    notes: (c) => c.logs.notes.read(0),
    headers: (c) => c.headers,
    nestedHeaders: (c) => call(Reader, c.key, { headers: { own: "1" } }).headers(),
    /** Reads the log after another call has deleted the entity and written anew. */
    async stale(c): Promise<unknown[]> {
      const outside = (c as unknown as Parent).environment.caller();
      await invocations.exit(() =>
        outside.entity(Journal, c.key).steps(["erase"], ["append", "new"]),
      );
      return c.logs.lines.read(0);
    },
    // @ts-expect-error: a shared method cannot append
    change: (c) => (c.logs.lines.append as (line: string) => number)("a"),
  },
  watches: { end: (c) => c.logs.lines.end },
});
