/** Ties an uncaught error to the method whose code raised it, so that the process survives. */

import { invocations } from "./caller.js";
import { type LogSink, write } from "./logger.js";

const MARK = Symbol.for("parti.uncaughtListener");
const LEFT_TO_OTHERS =
  "parti: an error outside any method was left to another listener for uncaughtException, " +
  "and allowExitOnUncaught is false. This is logged once:";

/** The wrapper that `once` adds has the function for which it stands, so that `off` finds it. */
type Listener = ((...args: unknown[]) => unknown) & { listener?: unknown };

const events: NodeJS.EventEmitter = process; // without the overloads for each event
let [allowsExit, hasWarned] = [true, false];
let sink: LogSink | undefined;

/**
 * Makes an unhandled rejection, or an exception of a timer or callback, fail the method that
 * started it. Node raises both in the asynchronous context of their origin.
 */
export function containUncaughtErrors(allowExit: boolean, logger: LogSink | undefined): void {
  allowsExit &&= allowExit;
  sink ??= logger;
  if (process.listeners("uncaughtExceptionMonitor").some((listener) => MARK in listener)) return;
  process.on("uncaughtExceptionMonitor", Object.assign(beforeUncaught, { [MARK]: true }));
  process.on("uncaughtException", contain);
  if (process.versions.bun) {
    events.prependListener("unhandledRejection", containOnBun);
    return;
  }
  process.on("newListener", (event) => {
    if (event === "unhandledRejection") queueMicrotask(wrapRejectionListeners);
  });
  wrapRejectionListeners();
}

/**
 * Decides whether the SDK listens for this error. Libraries such as Sentry exit only if they are
 * the only listener. Without any listener, Node exits.
 */
function beforeUncaught(error: unknown): void {
  const invocation = invocations.getStore();
  invocation?.interrupt(error); // a capture callback would keep the error from all listeners
  process.off("uncaughtException", contain);
  const preventsExit = !allowsExit && process.listenerCount("uncaughtException") > 0;
  if (invocation || preventsExit) process.on("uncaughtException", contain);
}

function contain(error: unknown): void {
  if (allowsExit || hasWarned || invocations.getStore()) return;
  hasWarned = true;
  write(sink, "warn", LEFT_TO_OTHERS, error);
}

/** Bun tells only a listener where a rejection began, and its `off` would not find a wrapper. */
function containOnBun(reason: Error): void {
  const invocation = invocations.getStore();
  if (invocation) invocation.interrupt(reason);
  else if (process.listenerCount("unhandledRejection") === 1) {
    process.off("unhandledRejection", containOnBun);
    void Promise.reject(reason); // again, for Bun's own handling
    setImmediate(() => events.prependListener("unhandledRejection", containOnBun));
  }
}

/**
 * Lets the SDK see the rejections that other listeners take, for which Node raises no
 * `uncaughtException`. A listener of its own would stop libraries that exit only if they are alone.
 */
function wrapRejectionListeners(): void {
  const listeners = events.rawListeners("unhandledRejection") as Listener[];
  if (listeners.every((listener) => MARK in listener)) return;
  for (const listener of listeners) events.off("unhandledRejection", listener);
  for (const listener of listeners) {
    events.on("unhandledRejection", MARK in listener ? listener : failingTheMethod(listener));
  }
}

function failingTheMethod(listener: Listener): Listener {
  const wrapper = (...args: unknown[]) => {
    if (listener.listener) process.off("unhandledRejection", wrapper); // it was added with `once`
    invocations.getStore()?.interrupt(args[0]);
    return listener.apply(process, args);
  };
  return Object.assign(wrapper, { listener: listener.listener ?? listener, [MARK]: true });
}
