/** Lets SIGTERM end the first process of a container, which ignores it unless it has a listener. */

const INSTALLED = Symbol.for("parti.sigterm");
const globals = globalThis as { [INSTALLED]?: true };

/**
 * Keeps a listener that exits for as long as there is no other, as a stand-in for the default action.
 * A permanent one could not tell whether a listener that was added with `once` has just run, and
 * would stop libraries that end the process only if they are the only listener.
 */
export function exitOnUnhandledSigterm(): void {
  if (process.pid !== 1 || globals[INSTALLED]) return;
  globals[INSTALLED] = true;
  process.on("newListener", (event) => {
    if (event === "SIGTERM") queueMicrotask(update); // the new listener is not added yet
  });
  process.on("removeListener", (event) => {
    if (event === "SIGTERM") update();
  });
  update();
}

function update(): void {
  const count = process.listenerCount("SIGTERM");
  if (count === 0) process.on("SIGTERM", exit);
  else if (count > 1) process.off("SIGTERM", exit);
}

function exit(): void {
  process.exit();
}
