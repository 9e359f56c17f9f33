/** Typed calls of entities, shared by the client and the sandbox. */

import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import {
  type CallOptions,
  type Calls,
  type Code,
  type Kind,
  mayHave,
  type Mode,
} from "./entity.js";
import { PartiError } from "./errors.js";
import { handleOf } from "./handles.js";
import { type Headers, normalized, traceHeaders } from "./headers.js";
import type { Line } from "./protocol.js";
import { spanMs } from "./times.js";
import { argumentsToJson, checkedKey } from "./values.js";

const CALL_TIMEOUT_MS = 30_000;
/** @internal Begins an id that was drawn for one call, which is remembered only for minutes. */
export const RANDOM_PREFIX = "~random-";
/** The key under which the call of a stream has the function that makes that call for events. */
const AS_EVENTS = Symbol.for("parti.events");

type AsEvents<T> = (after: string) => AsyncGenerator<Event<T>, void>;

/**
 * @internal The run of a method, as the calls that it makes need it. All copies of this package in a
 * process share it, so later versions must keep these members.
 */
export interface Parent {
  readonly line: Line;
  readonly title: string;
  readonly running: boolean;
  readonly interrupted: boolean;
  readonly isShared: boolean;
  readonly leftMs: number;
  readonly environment: { caller: () => Caller; kinds: ReadonlyMap<string, Code> };
  gotUndefined: boolean;
  interrupt(error: unknown): void;
}

const INVOCATIONS = Symbol.for("parti.invocations");
const globals = globalThis as { [INVOCATIONS]?: AsyncLocalStorage<Parent> };

/** @internal The run of the method that started the current asynchronous code. */
export const invocations = (globals[INVOCATIONS] ??= new AsyncLocalStorage<Parent>());

/** A chunk of a stream or a result of a subscription, as `events` yields it. */
export interface Event<T> {
  /** Pass it as `after` to continue behind this event. */
  id: string;
  value: T;
  /** Whether it begins a turn's reply, so that the events before it must be discarded. */
  first: boolean;
}

/** @internal */
export interface Call {
  kind: string;
  method: string;
  key: string;
  /** A JSON array. */
  args: string;
  id: string;
  /** Set for a shared method without a chosen id, so that logs do not show its id. */
  generated?: true;
  /** Whether the method is known to be shared. */
  shared?: boolean;
  depth: number;
  timeoutMs: number;
  signal: AbortSignal | undefined;
  headers?: Headers;
  /** Whether a result of `undefined` stays that. A `remote` kind gives `null` for it. */
  keepsUndefined?: boolean;
  /** Set if the reader can handle a reply that starts over: the id of its last event, or "". */
  after?: string;
}

/** Something through which entities are called: a `Client` or a `Sandbox`. */
export abstract class Caller {
  /**
   * Returns the methods of an entity: `await client.entity(Article, "apple").sell(2)`.
   * They reject with an `EntityError` or a `PartiError`. A string as `options` is the call's id.
   * Leaving the loop over a streaming turn rolls it back, unless it has finished or is resumable.
   */
  entity<Methods>(
    kind: Kind<Methods>,
    key: string,
    options: CallOptions | string = {},
  ): Calls<Methods> {
    return this.entityFor(() => invocations.getStore(), kind, key, options);
  }

  /** @internal Returns the methods of an entity, whose calls belong to the run that `outer` gives. */
  entityFor<Methods>(
    outer: () => Parent | undefined,
    kind: Kind<Methods>,
    key: string,
    options: CallOptions | string = {},
  ): Calls<Methods> {
    const given = typeof options === "string" ? { id: options } : options;
    const keepsUndefined = kind.code !== undefined;
    const invoke = (method: string, args: unknown[]) => {
      const mode = kind.modes.get(method);
      const generated = (mode === "shared" && given.id === undefined) || undefined;
      const prepared = (): Call => {
        const call = prepare({ kind: kind.name, method, key }, args, given, outer());
        return { ...call, keepsUndefined, generated, shared: mode === "shared" };
      };
      if (mode !== "stream" && mode !== "watch") return this.#call(prepared, outer());
      const open = (after?: string) => this.#stream(() => ({ ...prepared(), after }), mode);
      return Object.defineProperty(valuesOf(open()), AS_EVENTS, { value: open });
    };
    return handleOf(invoke, (hook) => mayHave(kind, hook)) as Calls<Methods>;
  }

  /**
   * Cancels the call with an id, which then saves nothing and gets the `EntityError` "Cancelled".
   * Returns `false` if the call had finished.
   */
  async cancel<Turns>(
    kind: Kind<unknown, Turns>,
    key: string,
    method: keyof Turns & string,
    id: string,
  ): Promise<boolean> {
    const rest = { args: "", depth: 0, timeoutMs: CALL_TIMEOUT_MS, signal: undefined };
    return this.performCancel({ kind: kind.name, method, key: checkedKey(key), id, ...rest });
  }

  async #call(prepared: () => Call, outer: Parent | undefined): Promise<unknown> {
    const call = prepared();
    try {
      const result = await this.perform(call);
      if (outer?.isShared && result === undefined) outer.gotUndefined = true;
      return result;
    } catch (error) {
      throw identified(error, call);
    }
  }

  async *#stream(prepared: () => Call, mode: Mode): AsyncGenerator<Event<unknown>, void> {
    const call = prepared();
    try {
      yield* mode === "watch" ? this.performWatch(call) : this.performStream(call);
    } catch (error) {
      throw identified(error, call);
    }
  }

  /** @internal Returns the result of a call. */
  protected abstract perform(call: Call): Promise<unknown>;
  /** @internal Yields the chunks of a streaming turn. */
  protected abstract performStream(call: Call): AsyncGenerator<Event<unknown>, void>;
  /** @internal Yields the results of a subscription. */
  protected abstract performWatch(call: Call): AsyncGenerator<Event<unknown>, void>;
  /** @internal */
  protected abstract performCancel(call: Call): Promise<boolean>;
}

/**
 * Reads the call of a stream or subscription as events: `events(chat.ask("why"), { after })`.
 * `after` is the id of the last event that the reader has seen. An interrupted turn is called again
 * until the call's timeout. If that run yields other chunks, they come from the start.
 */
export function events<T>(
  call: AsyncIterable<T>,
  options: { after?: string | null } = {},
): AsyncGenerator<Event<T>, void> {
  const open = (call as { [AS_EVENTS]?: AsEvents<T> } | undefined)?.[AS_EVENTS];
  if (open) return open(options.after ?? "");
  throw new TypeError("events needs the call of a stream, as in events(chat.ask(question))");
}

async function* valuesOf(from: AsyncIterable<Event<unknown>>): AsyncGenerator<unknown, void> {
  for await (const { value } of from) yield value;
}

/** Adds the id of a call to its error. */
function identified(error: unknown, call: Call): unknown {
  if (error instanceof PartiError) error.callId = call.id;
  return error;
}

function prepare(
  { kind, method, key }: Pick<Call, "kind" | "method" | "key">,
  args: unknown[],
  o: CallOptions,
  outer: Parent | undefined,
): Call {
  const timeoutMs = spanMs(o.timeoutMs, "timeoutMs");
  const call: Call = {
    kind,
    method,
    key: checkedKey(key),
    args: argumentsToJson(args, `${kind}.${method}: args`),
    id: o.id ?? RANDOM_PREFIX + randomUUID(),
    depth: 0,
    timeoutMs: timeoutMs ?? CALL_TIMEOUT_MS,
    signal: o.signal,
    headers: o.headers && normalized(o.headers),
  };
  if (o.id === "") throw new TypeError("the id of a call cannot be empty: leave it out");
  if (outer?.interrupted) throw new Error(`${outer.title} has failed, and cannot call ${kind}`);
  if (!outer?.running) return call;
  if (!outer.isShared) {
    const remedy = "use c.tell(), or read it from a shared method";
    throw new Error(`the turn ${outer.title} cannot wait for ${kind}.${method}: ${remedy}`);
  }
  const mode = outer.environment.kinds.get(kind)?.methods.get(method)?.mode;
  if (mode === "turn" || mode === "stream") {
    const rule = "is a turn, and a shared method can call only shared methods";
    const remedy = "to change entities, use c.tell() in a turn; to read, make the method shared";
    throw new TypeError(`${kind}.${method} ${rule}: ${remedy}`);
  }
  return {
    ...call,
    headers: call.headers?.traceparent
      ? call.headers
      : { ...traceHeaders(outer.line.headers), ...call.headers },
    depth: (outer.line.depth ?? 0) + 1,
    timeoutMs: timeoutMs ?? outer.leftMs,
  };
}
