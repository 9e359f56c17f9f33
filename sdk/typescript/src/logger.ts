/** The lines that the SDK logs, with limits on their number. */

import { format } from "node:util";

import type { Line } from "./protocol.js";

const LOG_EVERY_MS = 5000;
/** Different events in `LOG_EVERY_MS`. */
const EVENTS_MAX = 100;
const WARNINGS_MAX = 100;
const CONTROLS = /(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu;

/** What receives the SDK's log, such as a logger of pino, winston or NestJS. */
export interface LogSink {
  warn(message: string): unknown;
  /** The message includes the stack trace. */
  error(message: string): unknown;
}

/** @internal Logs to a sink, or else to the console. It never throws. */
export function write(sink: LogSink | undefined, level: keyof LogSink, ...parts: unknown[]): void {
  try {
    // Loggers disagree on the meaning of further arguments, and some drop them.
    if (sink) sink[level](format(...parts));
    else console[level](...parts);
  } catch (error) {
    console.error("parti: the logger has failed:", error, `\n${format(...parts)}`);
  }
}

export class Logger {
  #untilMs = -Infinity;
  readonly #logged = new Set<string>();
  readonly #warned = new Map<string, Set<string>>();

  constructor(private readonly sink?: LogSink) {}

  /** Logs a warning about the program itself. */
  warn(text: string): void {
    write(this.sink, "warn", "parti: %s", text);
  }

  /** Logs what happened to a call, at most once in `LOG_EVERY_MS` per method, event and origin. */
  call(line: Line, event: string, ...details: unknown[]): void {
    const topic = `${line.kind}.${line.method} ${event}`;
    if (performance.now() >= this.#untilMs) {
      this.#untilMs = performance.now() + LOG_EVERY_MS;
      this.#logged.clear();
    }
    const entry = `${topic} ${originOf(details[0])}`;
    if (this.#logged.has(entry) || this.#logged.size >= EVENTS_MAX) return;
    this.#logged.add(entry);
    write(this.sink, "error", "parti: %s (%s):", topic, identity(line), ...details.map(visible));
  }

  /**
   * Warns of a saved field once, for up to `WARNINGS_MAX` fields of each kind and problem. A field
   * inside a map has a name for each key, which must not use up the warnings of other problems.
   */
  field(line: Line, field: string, problem: string, detail?: string): void {
    const topic = `${line.kind} ${problem}`;
    const warned = this.#warned.get(topic) ?? new Set();
    if (warned.has(field) || warned.size >= WARNINGS_MAX) return;
    this.#warned.set(topic, warned.add(field));
    const text = detail ? `${problem} ${oneLine(detail)}` : problem;
    const parts = [line.kind, identity(line), oneLine(field), text];
    write(this.sink, "warn", "parti: %s (%s): %s %s", ...parts);
  }
}

/** Returns an error's name and the place of its creation, which tell two bugs apart. */
function originOf(error: unknown): string {
  const { name, stack } = Object(error) as Record<string, unknown>;
  if (typeof name !== "string" || typeof stack !== "string") return "";
  return `${name} ${/^ {4}at (?!.*(?:node_modules|node:)).*:\d+/m.exec(stack)?.[0] ?? ""}`;
}

function identity({ key, call_id: callId, turn_id: turnId }: Line): string {
  const id = callId ? `, call ${JSON.stringify(callId)}` : turnId ? `, turn ${turnId}` : "";
  return `key ${JSON.stringify(key)}${id}`;
}

function oneLine(text: string): string {
  return JSON.stringify(text).slice(1, -1);
}

/** Returns the value, or its escaped text if it has characters that a terminal would obey. */
function visible(detail: unknown): unknown {
  const text = format(detail);
  const escape = (found: string) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const escaped = text.replace(CONTROLS, escape);
  return escaped === text ? detail : escaped;
}
