/** Lets SIGTERM end the first process of a container, which ignores it unless it has a listener. */

const INSTALLED = Symbol.for("parti.sigterm");
/** Less than the 10 s after which Docker sends SIGKILL. */
const LISTENERS_MS_MAX = 5000;
const globals = globalThis as { [INSTALLED]?: true };

/**
 * Keeps a listener that exits for as long as there is no other, as a stand-in for the default action.
 * A permanent one could not tell whether a listener that was added with `once` has just run, and
 * would stop libraries that end the process only if they are the only listener.
 */
export function exitOnUnhandledSigterm(): void {
  if (process.pid !== 1 || globals[INSTALLED]) return;
  globals[INSTALLED] = true;
  exitAfterEarlierListeners();
  process.on("newListener", (event) => {
    if (event === "SIGTERM") queueMicrotask(update); // the new listener is not added yet
  });
  process.on("removeListener", (event) => {
    if (event === "SIGTERM") update();
  });
  update();
}

/**
 * Ends the process when the existing `once` listeners have ended or run out of time, unless another
 * listener remains. Programs rely on that exit, so theirs may not end the process themselves.
 */
function exitAfterEarlierListeners(): void {
  if (!process.rawListeners("SIGTERM").every((raw) => "listener" in raw)) return;
  const results: Promise<unknown>[] = [];
  for (const listener of process.listeners("SIGTERM")) {
    const wrapper = (...args: unknown[]): void => {
      process.off("SIGTERM", wrapper);
      results.push(Promise.resolve(Reflect.apply(listener, process, args)).catch(console.error));
      if (process.listeners("SIGTERM").some((other) => other !== exit)) return;
      void Promise.all(results).then(exit);
      setTimeout(exit, LISTENERS_MS_MAX).unref();
    };
    // With the property `listener`, the program can still remove its own function.
    process.off("SIGTERM", listener).on("SIGTERM", Object.assign(wrapper, { listener }));
  }
}

function update(): void {
  const count = process.listenerCount("SIGTERM");
  if (count === 0) process.on("SIGTERM", exit);
  else if (count > 1) process.off("SIGTERM", exit);
}

function exit(): void {
  process.exit();
}
