// Prints for each way to reach a helper whether a rollback waits, and whether code with that helper
// may remove the field itself. Both are so exactly if the helper names the field.

import { readFile } from "node:fs";
import { setTimeout } from "node:timers";
import { entity } from "parti";
import { Sandbox } from "parti/testing";
import { traced } from "tracer";
import { passedOn, renamed } from "./all.ts";
import barrel from "./barrel.cjs";
import { using as factory } from "./factory.ts";
import common from "./common.cjs";
import byDefault, { idOf, type Item, NOTED, noteOf as alias } from "./notes.ts";
import { Reader, reader, tools } from "./notes.ts";
import * as notes from "./notes.ts";
import * as steps from "./steps.ts";

type Method = (c: unknown, x: Item) => unknown;
const SECRETS = { token1: "alice", "token-2": "bob", check: (x: Item) => x.id };
const wrap = (f: (x: Item) => unknown) => (x: Item) => f(x);
const wrappedId = wrap((x) => x.id);
const wrapped = wrap((x) => x.note);
const again = (x: Item, depth: number): unknown => (depth ? again(x, depth - 1) : alias(x));
const tricky = (x: Item) => [/[}'"`]/.test("}"), x.n / 2, `{ ${`${again(x, 1)}`} / "`];
const injected =
  (given: (x: Item) => unknown): Method =>
  (_, x) =>
    given(x);
const serviced =
  (service: Reader): Method =>
  (_, x) =>
    service.read(x);
const Other = entity("Other", { state: {}, turns: { ping() {}, show: (_, x: Item) => x.note } });
const { read: taken } = tools;
const picked = notes.noteOf;
const using = (given: typeof tools) => (x: Item) => given.read(x);
const composed = using(tools);
const STEPS = [idOf, alias];
const BY_ID = new Map([["a", alias]]);
const spanned = traced((x: Item) => x.note);
let late: (x: Item) => unknown = () => null;
late = (x) => x.note;

function enclosed(): Method {
  const local = (x: Item) => x.note;
  return (_, x) => local(x);
}

const NAMING: Record<string, Method> = {
  below: (_, x) => below(x),
  alias: (_, x) => alias(x),
  namespace: (_, x) => notes.noteOf(x),
  default: (_, x) => byDefault(x),
  renamed: (_, x) => renamed(x),
  "passed on": (_, x) => passedOn(x),
  commonjs: (_, x) => common.noted(x),
  member: (_, x) => tools.read(x),
  class: (_, x) => new Reader().read(x),
  instance: (_, x) => reader.read(x),
  schema: (_, x) => NOTED.parse(x),
  wrapped: (_, x) => wrapped(x),
  literals: (_, x) => tricky(x),
  assigned: (_, x) => late(x),
  destructured: (_, x) => taken(x),
  picked: (_, x) => picked(x),
  composed: (_, x) => composed(x),
  "commonjs, passed on": (_, x) => barrel.noted(x),
  factory: factory(byDefault),
  "computed member": (_, x) => (tools as any)[x.id](x),
  "computed export": (_, x) => (steps as any)[x.id](x),
  array: (_, x) => STEPS.map((step) => step(x)),
  map: (_, x) => BY_ID.get(x.id)?.(x),
  "wrapped by a package": (_, x) => spanned(x),
  enclosed: enclosed(),
  argument: injected(alias),
  service: serviced(reader),
};
const SILENT: Record<string, Method> = {
  "other function": (_, x) => idOf(x),
  "other export": (_, x) => notes.idOf(x),
  "other commonjs export": (_, x) => common.plain(x),
  "other member": (_, x) => tools.idOf(x),
  "other kind": (c: any) => c.tell(Other, "a").ping(),
  "other wrapped": (_, x) => wrappedId(x),
  data: (_, x) => SECRETS.check(x),
};

function below(x: Item): unknown {
  return x.note;
}

function release(other: Method) {
  return entity("Cart", {
    state: { list: [] as Item[] },
    turns: {
      add: (c, item: Item) => c.state.list.push(item),
      rebuild: (c) => (c.state.list = c.state.list.map(({ id, n }) => ({ id, n }))),
      other,
    },
  });
}

type Release = ReturnType<typeof release>;

const namesOf = (kind: any): string[] => [...kind.code.shape.places.get("**").keys()];

async function waits(New: Release, Old: Release): Promise<boolean> {
  const sandbox = new Sandbox(New);
  await sandbox.entity(New, "a").add({ id: "a", n: 1, note: "x" });
  sandbox.restart(Old);
  const rebuilding = sandbox.entity(Old, "a").rebuild();
  const error = await rebuilding.then(() => undefined, String);
  if (error && !error.includes(".note")) throw new Error(error);
  if (namesOf(New).some((name) => name.startsWith("token"))) throw new Error("data is declared");
  return error !== undefined;
}

const [Silent, Naming] = [release(() => null), release((_, x) => x.note)];
const wrong: string[] = [];
for (const [name, method] of Object.entries({ ...NAMING, ...SILENT })) {
  const names = name in NAMING;
  if ((await waits(release(method), Silent)) !== names) wrong.push(`newer code: ${name}`);
  if ((await waits(Naming, release(method))) === names) wrong.push(`older code: ${name}`);
  if (await waits(release(method), release(method))) wrong.push(`one release: ${name}`);
}
const turns = {
  add: (c: any, item: Item) => c.state.list.push(item),
  show: traced((_: unknown, x: Item) => alias(x)),
};
const Traced = entity("Cart", { state: { list: [] }, turns });
if (!(await waits(Traced as any, Silent))) wrong.push("a method that a package wraps");
const Timed = release(() => readFile ?? setTimeout);
await waits(Timed, Silent);
if (namesOf(Timed).join() !== namesOf(Silent).join()) wrong.push("the runtime's functions");
console.log(JSON.stringify(wrong));
