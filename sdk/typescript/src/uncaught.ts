/** Ties an uncaught error to the method whose code raised it, so that the process survives. */

import { invocations } from "./caller.js";

const MARK = Symbol.for("parti.uncaughtListener");

/**
 * Makes an unhandled rejection, or an exception of a timer or callback, fail the method that
 * started it. Node raises both as `uncaughtException`, in the asynchronous context of their origin.
 */
export function containUncaughtErrors(): void {
  if (process.listeners("uncaughtExceptionMonitor").some((listener) => MARK in listener)) return;
  process.on("uncaughtExceptionMonitor", Object.assign(beforeUncaught, { [MARK]: true }));
  process.on("uncaughtException", contain);
}

/**
 * Removes the listener for an error outside a method, because libraries such as Sentry exit only if
 * they are the only listener. Otherwise it must stay: some count only after sending their report.
 */
function beforeUncaught(): void {
  process.off("uncaughtException", contain);
  if (invocations.getStore()) process.on("uncaughtException", contain);
}

function contain(error: unknown): void {
  invocations.getStore()?.interrupt(error);
}
