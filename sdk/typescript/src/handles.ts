/**
 * The objects through which the methods of an entity are called. A handle has a method of almost
 * every name, because the served code can be newer than the caller's. But libraries look for hooks
 * on any object that they get, and those must not reach the entity.
 */

/** The hooks of promises, of test matchers and formatters, and of NestJS. */
const HOOKS =
  /^(then|asymmetricMatch|\$\$typeof|@@.*|onModule(Init|Destroy)|onApplication(Bootstrap|Shutdown)|beforeApplicationShutdown)$/;
/** Loggers call these and never await them. A `remote` kind may really have one. */
const CONVERSIONS = /^(toJSON|toString|valueOf)$/;

/** @internal Returns whether libraries would call a method of this name on any object. */
export function isHook(name: string): boolean {
  return HOOKS.test(name) || CONVERSIONS.test(name);
}

/** @internal Returns a handle whose methods call `invoke`. It has a hook only if `has` says so. */
export function handleOf(
  invoke: (method: string, args: unknown[]) => unknown,
  has: (hook: string) => boolean,
): object {
  const get = (plain: Record<string | symbol, unknown>, name: string | symbol) => {
    if (name === Symbol.toPrimitive) return () => "[object Object]";
    if (typeof name === "symbol" || name === "then" || (isHook(name) && !has(name)))
      return plain[name];
    return (...args: unknown[]) => invoke(name, args);
  };
  return new Proxy({}, { get });
}

/** @internal Returns whether a method is a conversion such as `toJSON`. */
export function isConversion(name: string): boolean {
  return CONVERSIONS.test(name);
}

/**
 * @internal Returns whether a logger may have made a call. pino takes a handle for a request, and
 * calls `id`. But a declared turn of such a name has an effect, which must not be dropped silently.
 */
export function mayBeLogging(name: string, args: unknown[], isTurn: boolean): boolean {
  return !isTurn && (isConversion(name) || (name === "id" && args.length === 0));
}

/** @internal Returns a promise that begins its work only when it is awaited. */
export function whenAwaited(start: () => Promise<unknown>): Promise<unknown> {
  let started: Promise<unknown> | undefined;
  const then: Promise<unknown>["then"] = (...callbacks) => (started ??= start()).then(...callbacks);
  // `catch` and `finally` are inherited, and use `then`.
  return Object.create(Promise.prototype, { then: { value: then } }) as Promise<unknown>;
}
