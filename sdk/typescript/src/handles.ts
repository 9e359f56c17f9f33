/**
 * The objects through which the methods of an entity are called. A handle has a method of almost
 * every name, because the served code can be newer than the caller's. But libraries look for hooks
 * on any object that they get, and those must not reach the entity.
 */

/** The hooks of promises, of test matchers and formatters, and of NestJS. */
const HOOKS =
  /^(then|asymmetricMatch|hasAttribute|\$\$typeof|@@.*|onModule(Init|Destroy)|onApplication(Bootstrap|Shutdown)|beforeApplicationShutdown)$/;
/** Loggers call these and never await them. pino takes a handle for a request, and calls `id`. */
const LOGGERS_HOOKS = /^(toJSON|toString|valueOf|id)$/;

/** @internal Returns whether libraries would call a method of this name on any object. */
export function isHook(name: string): boolean {
  return HOOKS.test(name) || LOGGERS_HOOKS.test(name);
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
