/** Ties an uncaught error to the method whose code raised it, so that the process survives. */

import { invocations } from "./caller.js";

const MARK = Symbol.for("parti.uncaughtListener");

/**
 * Makes an unhandled rejection, or an exception of a timer or callback, fail the method that
 * started it. Node raises both as `uncaughtException`, in the asynchronous context of their origin.
 * The listener exists only for such an error. A permanent one would keep the process alive after
 * any other, because libraries such as Sentry exit only if they are the only listener.
 */
export function containUncaughtErrors(): void {
  if (process.listeners("uncaughtExceptionMonitor").some((listener) => MARK in listener)) return;
  process.on("uncaughtExceptionMonitor", Object.assign(beforeUncaught, { [MARK]: true }));
}

function beforeUncaught(error: unknown): void {
  const invocation = invocations.getStore();
  if (!invocation) return;
  const contain = () => invocation.interrupt(error);
  process.once("uncaughtException", contain);
  // If a domain takes the error instead, the listener must not stay for the next one.
  setImmediate(() => process.off("uncaughtException", contain));
}
