/** Runs the lines of the entity protocol. The HTTP server and the sandbox both use it. */

import { createHash } from "node:crypto";
import type { Caller } from "./caller.js";
import type { Code, Kind, Method } from "./entity.js";
import { EntityError } from "./errors.js";
import { type Environment, Invocation, invocations } from "./invocation.js";
import type { Line } from "./protocol.js";
import { argumentsToJson, checkValue, isPlainObject, mayBeRounded, toJson } from "./values.js";

const BATCH_LINES = 64;
const VALUE_BYTES_MAX = 1 << 20;
const FAILURE_CHARS_MAX = 1000;

type Body = Method["run"];

/** A line that has begun to run. */
export interface Started {
  /** The answer, as JSON. It never rejects. */
  answer: Promise<string>;
  invocation: Invocation;
}

/** Sends a line with a chunk, and resolves when the reader can accept the next. */
export type Emit = (line: string) => Promise<void>;

export class Dispatcher implements Environment {
  readonly kinds = new Map<string, Code>();
  readonly digest: string;
  /** The body of `GET /parti/manifest`. */
  readonly manifest: string;

  constructor(
    kinds: readonly Kind[],
    readonly caller: () => Caller,
    /** Receives what a method threw, because its answer has no stack trace. */
    private readonly report: (title: string, error: unknown) => void,
  ) {
    if (kinds.length === 0) throw new TypeError("give at least one kind of entity");
    for (const { name, code } of kinds) {
      if (!code) throw new TypeError(`${name} has no code: define it with entity()`);
      if (this.kinds.has(name)) throw new TypeError(`the kind ${name} is given twice`);
      this.kinds.set(name, code);
    }
    const described = Object.fromEntries([...this.kinds].map(([name, c]) => [name, describe(c)]));
    this.digest = createHash("sha256").update(JSON.stringify(described)).digest("hex").slice(0, 16);
    const { digest } = this;
    this.manifest = JSON.stringify({ protocol: 1, digest, batch: BATCH_LINES, kinds: described });
  }

  /** Starts the method that a line names. Throws only if the line is not a JSON object. */
  start(text: string, emit: Emit): Started {
    const line = JSON.parse(text) as Line;
    const invocation = new Invocation(line, this);
    const answer = this.#answer(invocation, text, emit).then(
      (fields) => `{"n":${line.n},${fields}}`,
    );
    return { answer, invocation };
  }

  /** Returns the fields of the answer, as JSON without the braces. */
  async #answer(invocation: Invocation, text: string, emit: Emit): Promise<string> {
    const { line, code, title } = invocation;
    const method = code?.methods.get(line.method);
    if (!code || !method) return failure("refused", `there is no method ${title}`);
    if (line.version > code.version) {
      return failure("busy", `the state has version ${line.version}, this code ${code.version}`);
    }
    const suspect = mayBeRounded(text);
    try {
      if (suspect) checkValue(line.args, `${title}: args`);
    } catch (error) {
      return failure("refused", String(error));
    }
    invocation.running = true;
    try {
      const body = method.mode === "stream" ? streaming(invocation, method, emit) : method.run;
      return await invocations.run(invocation, run, invocation, code, body, suspect);
    } catch (error) {
      if (!invocation.cancelled) this.report(title, error);
      return failure("failed", error instanceof Error ? String(error) : `threw a ${typeof error}`);
    } finally {
      invocation.end();
    }
  }
}

function describe({ version, methods }: Code): object {
  return { version, methods: Object.fromEntries([...methods].map(([n, { mode }]) => [n, mode])) };
}

async function run(c: Invocation, code: Code, body: Body, suspect: boolean): Promise<string> {
  const defaults = JSON.parse(code.defaults) as object;
  c.state = { ...defaults, ...upgraded(c.line, code) };
  if (suspect) checkValue(c.state, "the saved state");
  const before = c.isShared ? JSON.stringify(c.state) : undefined;
  let result: unknown;
  try {
    result = await body(c, ...c.line.args);
  } catch (error) {
    if (!(error instanceof EntityError)) throw error;
    const args = argumentsToJson(error.args, `${error.code}: args`);
    return `"error":${toJson(error.code, "the code of an EntityError")},"args":${args}`;
  }
  const ok = `"ok":${withinLimit(toJson(result ?? null, "result"), "result")}`;
  if (before !== undefined) {
    if (toJson(c.state, "state") === before) return ok;
    throw new Error(`${c.title} is shared and changed the state: make the change in a turn`);
  }
  const state = withinLimit(c.stateJson(code.defaults, Object.keys(defaults)), "state");
  const reminders = c.reminders.length ? `,"reminders":${JSON.stringify(c.reminders)}` : "";
  const tells = c.tells.length ? `,"tells":${JSON.stringify(c.tells)}` : "";
  return `${ok},"state":${state}${reminders}${tells}`;
}

/** Returns a body that runs a generator to its end. An abort closes it at its next `yield`. */
function streaming(c: Invocation, method: Method, emit: Emit): Body {
  return async (...args) => {
    const { signal } = c;
    for await (const chunk of method.run(...args) as AsyncIterable<unknown>) {
      signal.throwIfAborted();
      await emit(`{"n":${c.line.n},"chunk":${withinLimit(toJson(chunk, "chunk"), "chunk")}}`);
      signal.throwIfAborted();
    }
  };
}

function upgraded({ state, version, kind }: Line, code: Code): object | null {
  if (state === null || version === code.version || !code.upgrade) return state;
  const converted = code.upgrade(state, version);
  if (!isPlainObject(converted)) throw new TypeError(`upgrade of ${kind} must return an object`);
  return converted;
}

function withinLimit(json: string, what: string): string {
  const size = Buffer.byteLength(json);
  if (size <= VALUE_BYTES_MAX) return json;
  throw new RangeError(`the ${what} has ${size} bytes, the limit is ${VALUE_BYTES_MAX}`);
}

function failure(field: "failed" | "refused" | "busy", text: string): string {
  return `"${field}":${JSON.stringify(text.slice(0, FAILURE_CHARS_MAX).toWellFormed())}`;
}
