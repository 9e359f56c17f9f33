/** Ties an uncaught error to the method whose code raised it, so that the process survives. */

import { invocations } from "./caller.js";

const MARK = Symbol.for("parti.uncaughtListener");

/**
 * Makes an unhandled rejection, or an exception of a timer or callback, fail the method that
 * started it. Node raises both as `uncaughtException`, in the asynchronous context of their origin.
 * An error from other code ends the process as before, unless the application listens for it.
 */
export function containUncaughtErrors(): void {
  if (process.listeners("uncaughtException").some((listener) => MARK in listener)) return;
  process.on("uncaughtException", Object.assign(onUncaught, { [MARK]: true }));
}

function onUncaught(error: unknown): void {
  const invocation = invocations.getStore();
  if (invocation) invocation.interrupt(error);
  else if (process.listenerCount("uncaughtException") === 1) {
    console.error(error);
    process.exit(1);
  }
}
