import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";

process.env.PARTI_HOST_SECRET = "secret-of-the-tests";
/** The headers by which a request is the entity host's. */
export const AS_HOST = { "parti-host-secret": process.env.PARTI_HOST_SECRET };

/** Serves a listener on loopback until the test ends, and returns its URL. */
export async function listen(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Appends the items of a stream to `into`, and returns that. */
export async function collect<T>(items: AsyncIterable<T>, into: T[] = []): Promise<T[]> {
  for await (const item of items) into.push(item);
  return into;
}

/** Returns an array that receives the lines of the log until the test ends. */
export function captureLog(t: TestContext): string[] {
  const lines: string[] = [];
  for (const level of ["warn", "error"] as const) {
    t.mock.method(console, level, (...parts: unknown[]) => lines.push(format(...parts)));
  }
  return lines;
}

/** Waits until a condition holds, for at most a minute. */
export async function until(condition: () => boolean): Promise<void> {
  const signal = AbortSignal.timeout(60_000);
  while (!condition()) await sleep(10, undefined, { signal });
}

/** Returns a function that draws integers below a limit, in a sequence that the seed determines. */
export function randomBelow(seed: number): (limit: number) => number {
  return (limit) => (seed = (seed * 48271) % 0x7fffffff) % limit;
}

const [first = 0, last = first] = process.env.PARTI_SEED?.match(/\d+/g)?.map(Number) ?? [0, 399];
/** The seeds of a random test. `PARTI_SEED` is one seed, or a range such as 0-999. */
export const SEEDS = Array.from({ length: last - first + 1 }, (_, index) => first + index);
