/**
 * Reads the variables that a function captures, which only an inspector can do. Its session stays
 * within this thread, opens no port, and runs no code of the application.
 */

import { randomUUID } from "node:crypto";
import type { Debugger, Runtime, Session } from "node:inspector";
import { clearTimeout, setTimeout } from "node:timers";
import { runInThisContext } from "node:vm";
import { freeVariables } from "./syntax.js";

interface Closure {
  /** Whether the function belongs to the runtime or to an installed package. */
  isForeign: boolean;
  /** The values of the variables that it uses, except for global ones. */
  captured: Map<string, unknown>;
}

interface Scope {
  description: string;
  object: Record<string, unknown>;
}

declare const Deno: { permissions: { querySync(permission: object): { state: string } } };

const GROUP = "parti";
const REPLY_MS = 60_000;
/** The runtime, and packages, which Deno may also keep in a cache with a folder for each version. */
const LIBRARY = /^(?:node:|ext:|https:\/\/jsr\.io\/)|[\\/]node_modules[\\/]|\/npm\/.+\/\d+\.\d+\./;

/** The URL of each script by its id. Listing them is slow, so all sessions share the result. */
const urls = new Map<string, string>();

export class Closures {
  readonly #session: Session;
  /** The global name of the box. Several sessions may be open. */
  readonly #handover = `parti.closures.${randomUUID()}`;
  readonly #known = new Map<object, Closure>();
  /** Carries values to the inspector and back. */
  readonly #box: { value?: unknown } = {};
  /** Where the inspector evaluates. Under Jest, `globalThis` is another object. */
  readonly #global = runInThisContext("globalThis") as object;

  /** Throws if the runtime has no suitable inspector, or forbids it. */
  constructor() {
    // Deno would otherwise ask the user, even if no kind needs the permission.
    const permission = { name: "sys", kind: "inspector" };
    if (process.versions.deno && Deno.permissions.querySync(permission).state !== "granted") {
      throw new Error("the inspector is not permitted");
    }
    this.#session = new (process.getBuiltinModule("node:inspector").Session)();
    this.#session.connect();
    this.#session.on("Debugger.scriptParsed", ({ params }) =>
      urls.set(params.scriptId, params.url),
    );
    Object.defineProperty(this.#global, this.#handover, { value: this.#box, configurable: true });
  }

  close(): void {
    Reflect.deleteProperty(this.#global, this.#handover);
    this.#session.disconnect();
  }

  /** Inspects a function once, because that copies all variables around it. */
  async inspect(target: object): Promise<Closure> {
    const known = this.#known.get(target);
    if (known) return known;
    const internals = await this.#internals(target);
    const internal = (name: string) => internals.find((each) => each.name === name)?.value;
    const location = internal("[[FunctionLocation]]")?.value as Debugger.Location | undefined;
    if (location && !urls.has(location.scriptId)) await this.#listScripts(location.scriptId);
    const scopes = await this.#scopes(internal("[[Scopes]]")?.objectId);
    await this.#post("Runtime.releaseObjectGroup", { objectGroup: GROUP });
    const valueOf = (name: string) =>
      scopes.find((x) => Object.hasOwn(x.object, name))?.object[name];
    const closure = {
      isForeign: !location || LIBRARY.test(urls.get(location.scriptId) ?? ""),
      captured: new Map([...freeVariables(target)].map((name) => [name, valueOf(name)])),
    };
    this.#known.set(target, closure);
    return closure;
  }

  async #internals(target: object): Promise<Runtime.InternalPropertyDescriptor[]> {
    this.#box.value = target;
    const expression = `globalThis["${this.#handover}"].value`;
    const reply = await this.#post("Runtime.evaluate", { expression, objectGroup: GROUP });
    const { objectId } = (reply as Runtime.EvaluateReturnType).result;
    const found = await this.#post("Runtime.getProperties", { objectId, ownProperties: true });
    return (found as Runtime.GetPropertiesReturnType).internalProperties ?? [];
  }

  async #scopes(objectId: string | undefined): Promise<Scope[]> {
    if (objectId === undefined) return [];
    const functionDeclaration = `function () { globalThis["${this.#handover}"].value = this; }`;
    await this.#post("Runtime.callFunctionOn", { objectId, functionDeclaration });
    return Array.from(this.#box.value as Scope[]).filter((x) => x.description !== "Global");
  }

  /** The runtime does not list its own scripts, so a wanted one may be missing. */
  async #listScripts(wanted: string): Promise<void> {
    await this.#post("Debugger.enable", {});
    await this.#post("Debugger.disable", {});
    if (!urls.has(wanted)) urls.set(wanted, "node:");
  }

  /** Node replies before `post` returns, and Deno a tick later. */
  #post(method: string, params: object): Promise<object> {
    const { promise, resolve, reject } = Promise.withResolvers<object>();
    const late = () => reject(new Error(`the inspector did not reply to ${method}`));
    const timer = setTimeout(late, REPLY_MS);
    this.#session.post(method, params, (error, result = {}) => {
      clearTimeout(timer);
      if (error) reject(error);
      else resolve(result);
    });
    return promise;
  }
}
