/** The definition of entity kinds, and the types of their methods. */

import { isSchema, type Schema } from "./schema.js";
import { type Shape, shapeOf } from "./state.js";
import { checkedName } from "./values.js";

/** What every method of an entity can read. */
export interface Context {
  /** The key that identifies this entity within its kind. */
  readonly key: string;
  /** When the method began, on the clock of reminders, which a sandbox controls. */
  readonly now: Date;
  /** Aborts when the method has timed out or was cancelled. Its result is then ignored. */
  readonly signal: AbortSignal;
}

/** When a reminder runs: `afterMs` or `at`, `everyMs` alone or with either, or `cron`. */
export interface Reminder {
  afterMs?: number;
  at?: Date;
  everyMs?: number;
  /** A schedule such as `0 9 * * MON-FRI`. It needs a `timezone` such as `Europe/Berlin`. */
  cron?: string;
  timezone?: string;
  /** The arguments of the method. */
  args?: unknown[];
  /** Replaces the reminder of the same name. The default is the method's name. */
  name?: string;
}

/** The context of a turn. Its state, reminders and tells are saved together, or not at all. */
export interface Turn<State, Name extends string = string> extends Context {
  state: State;
  /** In the turn of a periodic reminder, how many runs were skipped before this one. */
  readonly missedTicks: number;
  /** Schedules a turn of this entity. */
  remind(method: Name, reminder: Reminder): void;
  /** Deletes a reminder, if there is one of that name. */
  cancelReminder(name: string): void;
  /** Runs a turn of any entity once after this turn is saved: `c.tell(Cart, key).add(2)`. */
  tell<Turns>(kind: Kind<unknown, Turns>, key: string): Tells<Turns>;
  /** Resets the state to its defaults and deletes the saved row. Reminders stay. */
  deleteState(): void;
}

/** The context of a shared method, which reads the last saved state and may `call` entities. */
export interface Shared<State> extends Context {
  readonly state: DeepReadonly<State>;
}

export type DeepReadonly<T> = { readonly [K in keyof T]: DeepReadonly<T[K]> };

/** The methods of a kind as a turn tells them: without their results. */
export type Tells<Methods> = {
  [K in keyof Methods]: Methods[K] extends (...args: infer A) => unknown
    ? (...args: A) => void
    : never;
};

/** The methods of a kind as a caller sees them. */
export type Calls<Methods> = {
  [K in keyof Methods]: Methods[K] extends (...args: infer A) => infer R
    ? (...args: A) => Outcome<R, Awaited<R>>
    : never;
};

type Outcome<R, All> = [R] extends [never]
  ? Promise<never>
  : R extends AsyncIterable<infer C>
    ? AsyncGenerator<C, void>
    : Promise<Sent<Awaited<R>, All>>;

/** A result as its caller gets it: JSON has no `undefined`, so `null` arrives in its place. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type
type Sent<R, All = R> = [All] extends [void] ? R : R extends undefined ? null : R;

type WithoutContext<Methods> = {
  [K in keyof Methods]: Methods[K] extends (context: never, ...args: infer A) => infer R
    ? (...args: A) => R
    : never;
};

type Subscriptions<Methods> = {
  [K in keyof Methods]: Methods[K] extends (context: never, ...args: infer A) => infer R
    ? (...args: A) => AsyncIterable<Sent<Awaited<R>>>
    : never;
};

type Handler<C> = (context: C, ...args: never[]) => unknown;

/** For each method, the schemas of its arguments. Their outputs must fit its parameters. */
type ArgumentSchemas<Methods> = {
  [K in keyof Methods]?: Methods[K] extends (context: never, ...args: infer A) => unknown
    ? { [N in keyof A]: Schema<A[N]> }
    : never;
};

/** In a shared method, `this` is its own kind with the types of its turns. */
// eslint-disable-next-line @typescript-eslint/no-generated-empty-object-type
type OwnKind<Turns> = ThisType<Kind<WithoutContext<Turns>, WithoutContext<Turns>>>;

/** The code of a kind. */
export interface Definition<State, Name extends string, Turns, Shareds, Watches, Given = State> {
  /**
   * The state of a new entity, and the default of each field that a saved state lacks. It can also
   * be a Standard Schema in which every field is optional or has a default.
   */
  state: Given;
  /** Raise it for any change of the state but a new field. The default is 1. */
  version?: number;
  /** Converts the state that an older `version` saved. */
  upgrade?: (saved: Record<string, unknown>, version: number) => Partial<NoInfer<State>>;
  /**
   * Methods that change the state. They run one at a time, and cannot wait for other entities.
   * An async generator streams what it yields to its caller; its state is saved at its end.
   */
  turns?: Turns & Record<Name, Handler<Turn<NoInfer<State>, NoInfer<Name>>>>;
  /** Methods that only read the state. They run concurrently. */
  shared?: Shareds & Record<string, Handler<Shared<NoInfer<State>>>> & OwnKind<NoInfer<Turns>>;
  /** Shared methods whose subscribers get the result at once, and again after each saved turn. */
  watches?: Watches & Record<string, Handler<Shared<NoInfer<State>>>> & OwnKind<NoInfer<Turns>>;
  /** Standard Schemas that check the arguments of methods: `{ add: [z.number()] }`. */
  args?: NoInfer<ArgumentSchemas<Turns & Shareds & Watches>>;
}

/** A kind of entity, with the types of its methods and of those among them that are turns. */
export interface Kind<Methods = unknown, Turns = unknown> {
  readonly name: string;
  /** Only for the compiler. A symbol as its key would differ between copies of the package. */
  readonly "~types"?: { methods: Methods; turns: Turns };
  /** @internal */
  readonly code?: Code;
  /** @internal */
  readonly modes: ReadonlyMap<string, Mode>;
}

/** @internal */
export type Mode = "turn" | "shared" | "stream" | "watch";

/** @internal */
export interface Method {
  mode: Mode;
  run: (context: unknown, ...args: unknown[]) => unknown;
  schemas?: readonly Schema[];
}

/** @internal */
export interface Code {
  shape: Shape;
  version: number;
  upgrade: ((saved: Record<string, unknown>, version: number) => unknown) | undefined;
  methods: Map<string, Method>;
}

/** Defines a kind of entity: an object per key, whose state is plain JSON data. */
export function entity<State extends object, Name extends string, Turns, Shareds, Watches>(
  name: string,
  definition: Definition<State, Name, Turns, Shareds, Watches, Schema<State> | State>,
): Kind<
  WithoutContext<Turns> & WithoutContext<Shareds> & Subscriptions<Watches>,
  WithoutContext<Turns>
> {
  const { state, version = 1, upgrade } = definition;
  if (!Number.isInteger(version) || version < 1) {
    throw new TypeError(`the version of ${name} must be a positive integer, not ${version}`);
  }
  const [methods, modes] = [new Map<string, Method>(), new Map<string, Mode>()];
  const code = { shape: shapeOf(state, name), version, upgrade, methods };
  const kind = { name: checkedName(name, "kind"), code, modes };
  addMethods(kind, "turn", definition.turns);
  addMethods(kind, "shared", definition.shared);
  addMethods(kind, "watch", definition.watches);
  addSchemas(methods, definition.args);
  for (const [method, { mode }] of methods) modes.set(method, mode);
  return kind;
}

/**
 * Names a kind that another program serves: `remote<{ sell(n: number): number }>("Article")`.
 * `streams` lists its methods that return an `AsyncIterable`.
 */
export function remote<Methods>(
  name: string,
  streams: { [K in keyof Methods]?: "stream" | "watch" } = {},
): Kind<Methods, Methods> {
  const modes = new Map(Object.entries(streams) as [string, Mode][]);
  return { name: checkedName(name, "kind"), modes };
}

function addMethods(kind: { code: Code }, mode: Mode, given: object = {}): void {
  const { methods } = kind.code;
  for (const [name, run] of Object.entries(given) as [string, Method["run"]][]) {
    if (/[.|]|^then$/.test(checkedName(name, "method"))) {
      throw new TypeError(`a method cannot be named "then", or contain "." or "|": rename ${name}`);
    }
    if (methods.has(name)) throw new TypeError(`the method ${name} is defined twice`);
    const streams = Object.prototype.toString.call(run) === "[object AsyncGeneratorFunction]";
    if (streams && mode !== "turn") {
      throw new TypeError(`only a turn can be a generator: put ${name} into turns or watches`);
    }
    methods.set(name, { mode: streams ? "stream" : mode, run: run.bind(kind) });
  }
}

function addSchemas(methods: Map<string, Method>, given: object = {}): void {
  for (const [name, schemas] of Object.entries(given) as [string, unknown][]) {
    const method = methods.get(name);
    if (!method) throw new TypeError(`args has schemas for ${name}, which is not a method`);
    if (!Array.isArray(schemas) || !schemas.every(isSchema)) {
      throw new TypeError(`args.${name} must be an array with a Standard Schema for each argument`);
    }
    method.schemas = schemas;
  }
}

/** @internal Returns an object whose every method calls `invoke` with the method's name. */
export function methodsOf(invoke: (method: string, args: unknown[]) => unknown): object {
  // Without `then`, the object can be returned from an async function.
  const get = (_: object, name: string | symbol) =>
    typeof name === "symbol" || name === "then"
      ? undefined
      : (...args: unknown[]) => invoke(name, args);
  return new Proxy({}, { get });
}
