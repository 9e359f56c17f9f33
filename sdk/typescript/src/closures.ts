/**
 * Reads the variables that a function captures, which only an inspector can do. Its session stays
 * within this thread, opens no port, and runs no code of the application.
 */

import type { Debugger, Runtime, Session } from "node:inspector";
import { runInThisContext } from "node:vm";

interface Scope {
  description: string;
  object: Record<string, unknown>;
}

const HANDOVER = "parti.closures";
const LIBRARY = /^node:|[\\/]node_modules[\\/]/;

/** The URL of each script by its id. Listing them is slow, so all sessions share the result. */
const urls = new Map<string, string>();

export class Closures {
  readonly #session: Session = new (process.getBuiltinModule("node:inspector").Session)();
  /** Carries values to the inspector and back. */
  readonly #box: { value?: unknown } = {};
  /** Where the inspector evaluates. Under Jest, `globalThis` is another object. */
  readonly #global = runInThisContext("globalThis") as object;

  /** Throws if the runtime has no suitable inspector, or forbids it. */
  constructor() {
    // Their sessions cannot reply at once, and Deno would first ask the user for a permission.
    if (process.versions.bun ?? process.versions.deno) throw new Error("it needs Node");
    this.#session.connect();
    this.#session.on("Debugger.scriptParsed", ({ params }) =>
      urls.set(params.scriptId, params.url),
    );
    Object.defineProperty(this.#global, HANDOVER, { value: this.#box, configurable: true });
  }

  close(): void {
    Reflect.deleteProperty(this.#global, HANDOVER);
    this.#session.disconnect();
  }

  /** Returns the values that these names have around a function, except for global ones. */
  captured(target: object, names: Iterable<string>): unknown[] {
    const objectId = this.#internal(target, "[[Scopes]]")?.objectId;
    if (objectId === undefined) return [];
    const functionDeclaration = `function () { globalThis["${HANDOVER}"].value = this; }`;
    this.#post("Runtime.callFunctionOn", { objectId, functionDeclaration });
    const scopes = Array.from(this.#box.value as Scope[]).filter((x) => x.description !== "Global");
    return [...names].map(
      (name) => scopes.find((x) => Object.hasOwn(x.object, name))?.object[name],
    );
  }

  /** Returns whether a function belongs to the runtime or to an installed package. */
  isForeign(target: object): boolean {
    const location = this.#internal(target, "[[FunctionLocation]]")?.value as
      Debugger.Location | undefined;
    if (location && !urls.has(location.scriptId)) this.#listScripts(location.scriptId);
    return !location || LIBRARY.test(urls.get(location.scriptId) ?? "");
  }

  #internal(target: object, name: string): Runtime.RemoteObject | undefined {
    this.#box.value = target;
    const expression = `globalThis["${HANDOVER}"].value`;
    const { result } = this.#post("Runtime.evaluate", { expression }) as Runtime.EvaluateReturnType;
    const request = { objectId: result.objectId, ownProperties: true };
    const found = this.#post("Runtime.getProperties", request) as Runtime.GetPropertiesReturnType;
    return found.internalProperties?.find((each) => each.name === name)?.value;
  }

  /** The runtime does not list its own scripts, so a wanted one may be missing. */
  #listScripts(wanted: string): void {
    urls.set(wanted, "node:");
    this.#post("Debugger.enable", {});
    this.#post("Debugger.disable", {});
  }

  /** Within its own thread, a session replies before `post` returns. */
  #post(method: string, params: object): object {
    const reply: { error?: Error | null; result?: object } = {};
    this.#session.post(method, params, (error, result) => Object.assign(reply, { error, result }));
    if (!reply.result) throw reply.error ?? new Error(`the inspector did not reply to ${method}`);
    return reply.result;
  }
}
