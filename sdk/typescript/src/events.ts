/** Reading streamed responses: lines, server-sent events, and watches that reconnect. */

import type { IncomingMessage } from "node:http";
import { PartiError } from "./errors.js";
import { type LogSink, write } from "./logger.js";
import {
  errorOf,
  isTransient,
  parseJson,
  pause,
  type Request,
  type Transport,
} from "./transport.js";

/** How long a watch or a wait for a lock retries while the sidecar is unavailable. */
export const OUTAGE_MS_MAX = 60_000;
/** The sidecar writes to an idle stream more often than this. */
const SILENCE_MS_MAX = 60_000;
const RECONNECT_MS = 100;
const RECONNECT_MS_MAX = 2000;
/** A stream that lasts this long resets the backoff. */
const STABLE_MS = 1000;
const INTERRUPTIONS_LOGGED_AT = 4;

/** The backoff of a stream that is opened again whenever it is interrupted. */
export class Reconnects {
  #count = 0;
  #openedAt = performance.now();

  constructor(private readonly logger?: LogSink) {}

  /** Returns the pause after an interruption, and warns once if several follow each other. */
  pauseMs(error: unknown): number {
    if (performance.now() - this.#openedAt >= STABLE_MS) this.#count = 0;
    const ms = Math.min(RECONNECT_MS * 2 ** this.#count++, RECONNECT_MS_MAX);
    if (this.#count === INTERRUPTIONS_LOGGED_AT)
      write(
        this.logger,
        "warn",
        "parti: a stream keeps being interrupted, and is opened again:",
        error,
      );
    this.#openedAt = performance.now() + ms;
    return ms;
  }
}

export interface ServerEvent {
  id: string | undefined;
  data: object;
}

/** Yields the lines of a response that arrive together, and destroys it at the end. */
async function* readLines(
  message: IncomingMessage,
  signal?: AbortSignal,
): AsyncGenerator<string[]> {
  const destroy = () => message.destroy(new Error("the sidecar is silent"));
  signal?.addEventListener("abort", destroy);
  let [timer, rest] = [setTimeout(destroy, SILENCE_MS_MAX), ""];
  try {
    signal?.throwIfAborted();
    for await (const text of message.setEncoding("utf8") as AsyncIterable<string>) {
      clearTimeout(timer); // a slow consumer is not silence
      const lines = text.split("\n");
      lines[0] = rest + (lines[0] ?? "");
      rest = lines.pop() ?? "";
      yield lines;
      timer = setTimeout(destroy, SILENCE_MS_MAX);
    }
  } catch (error) {
    signal?.throwIfAborted();
    throw cutOff(String(error));
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", destroy);
    message.destroy();
  }
}

/** Yields the events of a response before the one named `end`. One named `error` is thrown. */
export async function* readEvents(
  message: IncomingMessage,
  signal?: AbortSignal,
): AsyncGenerator<ServerEvent, void> {
  let fields = new Map<string, string>();
  for await (const lines of readLines(message, signal)) {
    for (const line of lines) {
      const [, name, value] = /^(\w+): ?(.*)$/s.exec(line) ?? [];
      if (name !== undefined) fields.set(name, value ?? "");
      if (line !== "" || !fields.has("data")) continue;
      const data = parseJson(fields.get("data") ?? "") as object;
      if (fields.get("event") === "error") throw errorOf(data);
      if (fields.get("event") === "end") return;
      yield { id: fields.get("id"), data };
      fields = new Map();
    }
  }
  throw cutOff("it has no last event");
}

/** Yields the events of a watch. After a lost connection it resumes behind the last event's id. */
export async function* follow(
  transport: Transport,
  request: Request,
): AsyncGenerator<ServerEvent, never> {
  let next: Request = { ...request, repeatable: true };
  const reconnects = new Reconnects(transport.logger);
  for (;;) {
    let cause: unknown = "the sidecar ended it";
    const message = await transport.open(next);
    try {
      for await (const event of readEvents(message, request.signal)) {
        next = { ...next, timeoutMs: OUTAGE_MS_MAX };
        if (event.id !== undefined) {
          next.query = { ...request.query, after: undefined };
          next.headers = { "last-event-id": event.id };
        }
        yield event;
      }
    } catch (error) {
      if (!isTransient(error)) throw error;
      cause = error;
    }
    await pause(reconnects.pauseMs(cause), request.signal);
  }
}

function cutOff(why: string): PartiError {
  return new PartiError(`the stream was cut off: ${why}`, "CONNECTION_LOST", "unknown");
}
