// The TypeScript application of `test_rules.py`, which describes it.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { entity, EntityError, intercepted, type Interceptor, PartiError, remote, serve } from "parti";
import { Sandbox } from "parti/testing";

const seen: Record<string, string[]> = {};
const note = (key: string, text: string) => (seen[key] ??= []).push(text);

async function act(c: { key: string; signal: AbortSignal }, then: string, n: number): Promise<number> {
  note(c.key, "method");
  if (then === "bug") throw new Error("bug");
  if (then === "no") throw new EntityError("No");
  if (then === "hang") await sleep(1e6, undefined, { signal: c.signal });
  return then === "unsendable" ? (Symbol() as never) : n;
}

const Box = entity("Box", {
  state: { n: 0 },
  turns: {
    add(c, then: string): Promise<number> {
      const [verb, rest = ""] = then.split(" ");
      if (verb === "tell") c.tell(remote<{ add(then: string): number }>("Box"), `${c.key}!`).add(rest);
      if (verb === "remind") c.remind("add", { afterMs: 10, args: [rest] });
      return act(c, then, ++c.state.n);
    },
    async *chunks(c, then: string) {
      yield ++c.state.n;
      await act(c, then, 0);
    },
  },
  shared: {
    look: (c, then: string) => act(c, then, c.state.n),
    read: (c, _: string) => [c.state.n, seen[c.key] ?? []],
  },
  watches: { follow: (c, then: string) => act(c, then, c.state.n) },
});

function nameOf(error: Error): string {
  if (error instanceof EntityError) return error.code;
  if (error.name === "TimeoutError") return "timeout";
  return ["bug", "own"].includes(error.message) ? error.message : "other";
}

const noting =
  (name: string): Interceptor =>
  async ({ kind, key, method, due, headers }, next) => {
    if (method === "read") return next();
    note(key, name === "outer" ? `outer ${kind}.${method} ${due ? "due" : headers.how}` : name);
    await next().catch((error: Error) => {
      note(key, `${name}: ${nameOf(error)}`);
      throw error;
    });
    note(key, `${name}: ok`);
  };

const misbehave: Interceptor = async (call, next) => {
  const how = call.headers.how ?? call.key.split("-")[0];
  if (how === "refuses") throw new EntityError("No");
  if (how === "fails") throw new Error("own");
  if (how === "forgets") return void setImmediate(next);
  if (how === "hangs") await sleep(5000);
  if (how === "detaches") return void next();
  if (how === "repeats") await next();
  await next().catch((error: unknown) => {
    if (how === "replaces") throw new Error("own");
    if (how === "excuses") throw new EntityError("No");
    if (how !== "swallows") throw error;
  });
  if (how === "refuses_after") throw new EntityError("No");
  if (how === "fails_after") throw new Error("own");
};

const kinds = intercepted(intercepted([Box], misbehave, noting("inner")), noting("outer"));

async function answer(box: Sandbox, asked: any): Promise<unknown> {
  if (asked.advance) return box.advance(asked.advance * 1000).catch(() => null);
  const handle: any = box.entity(Box, asked.key, { id: asked.id, headers: { how: asked.how } });
  const work = handle[asked.method](asked.then);
  if (!asked.chunks) return work;
  const got = [];
  for await (const chunk of work) if (got.push(chunk) === asked.chunks) break;
  return got;
}

if (process.argv[2] === "sandbox") {
  const box = new Sandbox(...kinds);
  for await (const line of createInterface({ input: process.stdin })) {
    const reply = await answer(box, JSON.parse(line)).then(
      (ok) => ({ ok: ok ?? null }),
      (e: PartiError) => (e instanceof EntityError ? { error: e.code } : { reason: e.reason, message: e.message }),
    );
    console.log(JSON.stringify(reply));
  }
} else await serve(...kinds);
