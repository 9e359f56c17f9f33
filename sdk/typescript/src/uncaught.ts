/** Ties an uncaught error to the method whose code raised it, so that the process survives. */

import { invocations } from "./caller.js";
import { type LogSink, write } from "./logger.js";

const MARK = Symbol.for("parti.uncaughtListener");
const LEFT_TO_OTHERS =
  "parti: an error outside any method was left to another listener for uncaughtException. " +
  "To let Sentry end the process for it, set allowExitOnUncaught. This is logged once:";

let [allowsExit, hasWarned] = [false, false];
let sink: LogSink | undefined;

/**
 * Makes an unhandled rejection, or an exception of a timer or callback, fail the method that
 * started it. Node raises both as `uncaughtException`, in the asynchronous context of their origin.
 */
export function containUncaughtErrors(allowExit: boolean, logger: LogSink | undefined): void {
  allowsExit ||= allowExit;
  sink ??= logger;
  if (process.listeners("uncaughtExceptionMonitor").some((listener) => MARK in listener)) return;
  process.on("uncaughtExceptionMonitor", Object.assign(beforeUncaught, { [MARK]: true }));
  process.on("uncaughtException", contain);
}

/**
 * Decides whether the SDK listens for this error. Libraries such as Sentry exit only if they are
 * the only listener, and programs rely on surviving beside them. Without any listener, Node exits.
 */
function beforeUncaught(): void {
  process.off("uncaughtException", contain);
  const preventsExit = !allowsExit && process.listenerCount("uncaughtException") > 0;
  if (invocations.getStore() || preventsExit) process.on("uncaughtException", contain);
}

function contain(error: unknown): void {
  const invocation = invocations.getStore();
  if (invocation) invocation.interrupt(error);
  else if (!hasWarned) {
    hasWarned = true;
    write(sink, "warn", LEFT_TO_OTHERS, error);
  }
}
