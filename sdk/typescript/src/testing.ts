/** Entities in unit tests: the real dispatcher, state in memory, and a clock that the test moves. */

import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { Agenda, type Due } from "./agenda.js";
import { type Call, Caller } from "./caller.js";
import { Dispatcher, type Emit } from "./dispatcher.js";
import type { Kind, Mode } from "./entity.js";
import { EntityError, PartiError } from "./errors.js";
import type { Invocation } from "./invocation.js";
import type { Answer, Line } from "./protocol.js";
import { stringify } from "./values.js";

const TURN_TIMEOUT_MS = 60_000;
const REMEMBER_CALLS_MS = 300_000;
const DEPTH_MAX = 6;
const DUE_RUNS_MAX = 100_000;

type Entity = Pick<Line, "kind" | "key">;
type Target = Pick<Line, "kind" | "method" | "key" | "args"> & Partial<Line>;

/** The record of a call with an id. */
interface Receipt {
  untilMs: number;
  args?: string;
  /** Set when the call has finished or is cancelled. */
  answer?: string;
  chunks: string[];
  invocation?: Invocation;
}

const CANCELLED = '{"error":"Cancelled"}';

/**
 * Stands in for a cluster: `await new Sandbox(Article).entity(Article, "apple").sell(2)`.
 * Every value passes through JSON, and ids work as in a cluster. Reminders and tells run only
 * during `advance`.
 */
export class Sandbox extends Caller {
  #nowMs = Date.now();
  #dispatcher: Dispatcher;
  readonly #saved = new Map<string, Pick<Line, "state" | "version">>();
  readonly #receipts = new Map<string, Receipt>();
  /** Emits the name of an entity at each of its commits. */
  readonly #commits = new EventEmitter().setMaxListeners(0);
  readonly #queues = new Map<string, Promise<unknown>>();
  readonly #agenda = new Agenda();
  /** What each method threw last; it becomes the `cause` of the caller's error. */
  readonly #thrown = new Map<string, unknown>();

  constructor(...kinds: Kind[]) {
    super();
    this.#dispatcher = this.#dispatch(kinds);
  }

  /** The time of the sandbox. Setting it runs nothing. */
  get now(): Date {
    return new Date(this.#nowMs);
  }

  set now(time: Date) {
    this.#nowMs = time.getTime();
  }

  /**
   * Moves the clock, and runs all reminders and tells that are due. The clock stops at the time of
   * each one-time reminder, so a reminder that sets itself again runs each time it is due. A
   * periodic reminder runs once for each stop, with `missedTicks`. If a reminder or tell fails, it
   * is retried later as in a cluster, and `advance` rejects after running the others.
   */
  async advance(ms = 0): Promise<void> {
    if (!(ms >= 0 && ms < Infinity)) throw new TypeError(`cannot advance by ${ms} ms`);
    const endMs = this.#nowMs + Math.round(ms);
    const failures: unknown[] = [];
    do {
      this.#nowMs = Math.max(this.#nowMs, Math.min(endMs, this.#agenda.nextOnceMs()));
      await this.#runAllDue(failures);
    } while (this.#nowMs < endMs);
    if (failures.length) throw failures[0];
  }

  async #runAllDue(failures: unknown[]): Promise<void> {
    for (let runs = 0, rows; (rows = this.#agenda.due(this.#nowMs)).length; runs += rows.length) {
      if (runs > DUE_RUNS_MAX) throw new Error(`over ${DUE_RUNS_MAX} tells or reminders: a loop?`);
      for (const row of rows) {
        await this.#alone(row, () => this.#runDue(row)).catch((e: unknown) => failures.push(e));
      }
    }
  }

  /** Serves other kinds, as after a deployment. Saved state, reminders and ids stay. */
  restart(...kinds: Kind[]): void {
    if (kinds.length) this.#dispatcher = this.#dispatch(kinds);
  }

  /** @internal */
  protected async perform(call: Call): Promise<unknown> {
    const mode = this.#modeOf(call);
    if (mode === "turn" || mode === "stream") {
      const chunks: unknown[] = [];
      const emit = (line: string) => Promise.resolve(void chunks.push(chunkOf(line)));
      const result = resultOf(await this.#alone(call, () => this.#once(call, emit)));
      return mode === "stream" ? chunks : result;
    }
    const { depth, timeoutMs } = call;
    if (depth > DEPTH_MAX) {
      throw new PartiError(`calls are nested over ${DEPTH_MAX} deep`, "INVALID_ARGUMENT", "no");
    }
    const receipt = this.#receipts.get(nameOfCall(call));
    if (receipt && receipt.untilMs >= this.#nowMs) requireSameArguments(receipt, call);
    const id = Buffer.from(nameOfCall(call)).toString("base64url");
    const target = { ...targetOf(call), id, depth, timeout_ms: timeoutMs };
    const run: Receipt = { untilMs: this.#nowMs + timeoutMs + REMEMBER_CALLS_MS, chunks: [] };
    try {
      return resultOf(await this.#run(target, undefined, run));
    } finally {
      // The ids of its own calls derive from this id, so other arguments would get their answers.
      const { untilMs, invocation } = run;
      const remembered = { untilMs, args: call.args, chunks: [] };
      if (invocation?.hasCalled) this.#receipts.set(nameOfCall(call), remembered);
    }
  }

  /** @internal The turn waits while the loop's body runs, so leaving always rolls it back. */
  protected async *performStream(call: Call): AsyncGenerator<unknown, void> {
    this.#modeOf(call);
    let arrive: (line: string) => void;
    let resume: (() => void) | undefined;
    const nextLine = () => new Promise<string>((resolve) => (arrive = resolve));
    const emit = (line: string) =>
      new Promise<void>((resolve) => {
        resume = resolve;
        arrive(line);
      });
    let next = nextLine();
    const done = this.#alone(call, () => this.#once(call, emit)).then(
      (text) => void resultOf(text),
    );
    let line: string | undefined;
    try {
      while ((line = await Promise.race([next, done])) !== undefined) {
        yield chunkOf(line);
        call.signal?.throwIfAborted();
        next = nextLine();
        resume?.();
      }
    } finally {
      if (line !== undefined) this.#receipt(call).invocation?.cancel();
      // A repeat may still be replaying its chunks.
      arrive = () => resume?.();
      resume?.();
      await done.catch(() => undefined);
    }
  }

  /** @internal */
  protected async *performWatch(call: Call): AsyncGenerator<unknown, void> {
    for (;;) {
      const changed = once(this.#commits, nameOf(call), { signal: call.signal }).catch(() => []);
      yield await this.perform({ ...call, id: randomUUID() });
      await changed;
    }
  }

  /** @internal */
  protected performCancel(call: Call): Promise<boolean> {
    this.#modeOf(call);
    const receipt = this.#receipt(call);
    receipt.answer ??= CANCELLED;
    receipt.invocation?.cancel();
    return Promise.resolve(receipt.answer === CANCELLED);
  }

  #modeOf({ kind, method, signal }: Call): Mode {
    signal?.throwIfAborted();
    const mode = this.#dispatcher.kinds.get(kind)?.methods.get(method)?.mode;
    if (mode) return mode;
    throw new PartiError(`there is no method ${kind}.${method}`, "NOT_FOUND", "no");
  }

  #dispatch(kinds: Kind[]): Dispatcher {
    const report = (title: string, error: unknown) => this.#thrown.set(title, error);
    return new Dispatcher(kinds, () => this, report);
  }

  /** Runs `work` after the earlier turns of an entity. */
  #alone<T>(of: Entity, work: () => Promise<T>): Promise<T> {
    const entity = nameOf(of);
    const done = (this.#queues.get(entity) ?? Promise.resolve()).then(work, work);
    this.#queues.set(entity, done);
    return done;
  }

  /** Returns the record of a call, which is new unless the call is remembered. */
  #receipt(call: Call): Receipt {
    let receipt = this.#receipts.get(nameOfCall(call));
    if (!receipt || (receipt.answer && receipt.untilMs < this.#nowMs)) {
      receipt = { untilMs: this.#nowMs + call.timeoutMs + REMEMBER_CALLS_MS, chunks: [] };
      this.#receipts.set(nameOfCall(call), receipt);
    }
    return receipt;
  }

  /** Runs the turn of a call, or repeats its remembered chunks and answer. */
  async #once(call: Call, emit: Emit): Promise<string> {
    const receipt = this.#receipt(call);
    if (receipt.answer !== undefined) {
      requireSameArguments(receipt, call);
      for (const line of receipt.chunks) await emit(line);
      return receipt.answer;
    }
    const chunks: string[] = [];
    const keep = (line: string) => (chunks.push(line), emit(line));
    const answer = await this.#run(targetOf(call), keep, receipt);
    if (answer !== CANCELLED) Object.assign(receipt, { args: call.args, answer, chunks });
    return answer;
  }

  async #runDue(row: Due): Promise<void> {
    if (!this.#agenda.has(row)) return;
    const { kind, method, key, args } = row;
    const [missed, nextMs] = row.tick?.(row.atMs, this.#nowMs) ?? [];
    try {
      await this.#run({ kind, method, key, args, missed_ticks: missed });
    } catch (error) {
      this.#agenda.postpone(row, this.#nowMs);
      throw error;
    }
    this.#agenda.finish(row, nextMs);
  }

  /** Runs a method and saves its changes. Returns an answer with `ok` or `error`, or throws. */
  async #run(
    target: Target,
    emit: Emit = () => Promise.resolve(),
    receipt?: Receipt,
  ): Promise<string> {
    const { kind, key } = target;
    const entity = nameOf(target);
    const version = this.#dispatcher.kinds.get(kind)?.version ?? 1;
    const saved = this.#saved.get(entity) ?? { state: null, version };
    const line = { n: 0, now_ms: this.#nowMs, timeout_ms: TURN_TIMEOUT_MS, ...saved, ...target };
    const started = this.#dispatcher.start(stringify(line), emit);
    if (receipt) receipt.invocation = started.invocation;
    const text = await started.answer;
    if (started.invocation.cancelled || receipt?.answer) return CANCELLED;
    const answer = JSON.parse(text) as Answer;
    if (answer.refused) throw new PartiError(answer.refused, "INVALID_ARGUMENT", "no");
    if (answer.busy) throw new PartiError(answer.busy, "OVERLOADED", "no");
    if (answer.failed) throw failed(answer.failed, this.#thrown.get(`${kind}.${target.method}`));
    try {
      this.#agenda.apply(this.#agenda.plan(kind, key, answer, this.#nowMs));
    } catch (error) {
      throw failed(String(error), error);
    }
    if (answer.state === null) this.#saved.delete(entity);
    else if (answer.state) this.#saved.set(entity, { state: answer.state, version });
    if (answer.state !== undefined) this.#commits.emit(entity);
    return text;
  }
}

function requireSameArguments(receipt: Receipt, call: Call): void {
  if ((receipt.args ?? call.args) === call.args || call.depth) return;
  throw new PartiError(`the id ${call.id} was used with other arguments`, "CONFLICT", "no");
}

function nameOf({ kind, key }: Entity): string {
  return JSON.stringify([kind, key]);
}

function nameOfCall({ kind, method, key, id }: Call): string {
  return JSON.stringify([kind, method, key, id]);
}

function targetOf({ kind, method, key, args, id }: Call): Target {
  return { kind, method, key, call_id: id, args: JSON.parse(args) as unknown[] };
}

function chunkOf(line: string): unknown {
  return (JSON.parse(line) as { chunk: unknown }).chunk;
}

function resultOf(text: string): unknown {
  const { ok, error, args = [] } = JSON.parse(text) as Answer;
  if (error !== undefined) throw new EntityError(error, ...args);
  return ok;
}

function failed(message: string, cause: unknown): PartiError {
  return Object.assign(new PartiError(message, "HANDLER_FAILED", "yes"), { cause });
}
