// The HTTP server, as the entity host uses it.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { entity, handler, type Kind, log, map, resumable } from "../src/index.js";
import { AS_HOST, captureLog, listen } from "./support.js";

const events = new EventEmitter();
const Gate = entity("Gate", {
  state: { id: 0 },
  turns: {
    pass: () => "passed",
    async wait(c) {
      await once(c.signal, "abort");
      events.emit("aborted");
      return String(c.signal.reason);
    },
  },
});

function line(n: number, method: string, more: object = {}): string {
  const fields = { kind: "Gate", key: "a", args: [], state: null, version: 1, now_ms: 0 };
  return `${JSON.stringify({ n, method, ...fields, timeout_ms: 60_000, ...more })}\n`;
}

function post(url: string, body: string, headers = {}): Promise<Response> {
  return fetch(`${url}/parti/turns`, { method: "POST", body, headers: { ...AS_HOST, ...headers } });
}

function manifest(url: string): Promise<Response> {
  return fetch(`${url}/parti/manifest`, { headers: AS_HOST });
}

test("a slow line delays no other, and hanging up aborts it", async (t) => {
  const response = await post(await listen(t, handler(Gate)), line(1, "wait") + line(2, "pass"));
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  assert.equal((await reader?.read())?.value, '{"n":2,"ok":"passed","state":{"id":0}}\n');
  await Promise.all([once(events, "aborted"), reader?.cancel()]);
});

test("lines that compute are answered as they end, and none starts after a hang-up", async (t) => {
  let [nowMs, ran] = [0, 0];
  t.mock.method(performance, "now", () => nowMs);
  const compute = () => {
    nowMs += 20;
    return ++ran;
  };
  const listener = handler(entity("Gate", { state: {}, turns: { compute } }));
  const ranAtWrites: number[] = [];
  const url = await listen(t, (request, response) => {
    t.mock.method(response, "write", () => ranAtWrites.push(ran) < 3 || response.destroy());
    listener(request, response);
  });
  await assert.rejects(post(url, [1, 2, 3, 4, 5].map((n) => line(n, "compute")).join("")));
  assert.deepEqual(ranAtWrites, [1, 2, 3]);
  assert.equal(ran, 3);
});

test("a turn that ignores its timeout saves nothing", async (t) => {
  const log = captureLog(t);
  const response = await post(
    await listen(t, handler(Gate)),
    line(1, "wait", { timeout_ms: 1, call_id: "order-7" }),
  );
  assert.match(await response.text(), /"failed":".*Gate\.wait has timed out/);
  assert.match(log.join(), /Gate\.wait failed \(key "a", call "order-7"\)/);
});

test("an integer that another language wrote is never rounded", async (t) => {
  t.mock.method(console, "error", () => undefined);
  const body = line(1, "pass", { state: { id: 7 } }) + line(2, "pass", { args: [7] });
  const response = await post(
    await listen(t, handler(Gate)),
    body.replaceAll("7", "9007199254740993"),
  );
  const text = await response.text();
  assert.match(text, /"n":1,"failed":".*state\.id is an integer beyond/);
  assert.match(text, /"n":2,"refused":".*args\[0\] is an integer beyond/);
});

test("wrong requests run nothing", async (t) => {
  const url = await listen(t, handler(Gate));
  const { digest } = (await (await manifest(url)).json()) as { digest: string };
  const status = async (body: string, headers = {}) => (await post(url, body, headers)).status;
  assert.equal(await status(line(1, "pass"), { "parti-manifest": digest }), 200);
  assert.equal(await status(line(1, "pass"), { "parti-manifest": "other" }), 409);
  assert.equal(await status(line(1, "pass"), { origin: "http://a" }), 403);
  assert.equal(await status("{"), 400);
  assert.equal(await status("null"), 400);
  assert.equal(await status(`${line(1, "pass")}{`), 400);
  assert.match(await (await post(url, line(1, "constructor"))).text(), /"refused"/);
});

test("the built-in turn of a conversion only upgrades the state", async (t) => {
  const upgrade = (saved: Record<string, unknown>) => ({ metres: Number(saved["km"]) * 1000 });
  const Upgraded = entity("Gate", { state: { metres: 0 }, version: 2, upgrade, turns: {} });
  const url = await listen(t, handler(Upgraded));
  assert.match(await (await manifest(url)).text(), /"converts":true/);
  const response = await post(url, line(1, "|convert", { state: { km: 2 } }));
  assert.equal(await response.text(), '{"n":1,"ok":null,"state":{"metres":2000}}\n');
});

const Reading = entity("Gate", {
  state: {},
  logs: { lines: log<unknown>() },
  turns: { read: (c) => c.logs.lines.read(0), id: (c) => c.turnId },
});

test("the manifest lists the declared fields of a state", async (t) => {
  const Cart = entity("Cart", { state: { items: [], coupon: undefined as string | undefined } });
  const text = await (await manifest(await listen(t, handler(Cart)))).text();
  assert.match(text, /"fields":\{"":\["items","coupon"\]\}/);
});

test("the manifest lists short defaults, and whether a version converts", async (t) => {
  const described = async (kind: Kind) => {
    const response = await manifest(await listen(t, handler(kind)));
    return (await response.json()) as { digest: string; kinds: { A: Record<string, unknown> } };
  };
  const one = await described(entity("A", { state: { n: 1, long: "x".repeat(300) }, version: 2 }));
  assert.deepEqual([one.kinds.A.defaults, one.kinds.A.upgrades], [{ "": { n: 1 } }, false]);
  const other = await described(entity("A", { state: { n: 2, long: "" }, version: 2 }));
  assert.equal(other.digest, one.digest);
  const converting = entity("A", { state: { n: 1 }, version: 2, upgrade: () => ({}) });
  assert.equal((await described(converting)).kinds.A.upgrades, true);
});

test("the manifest has protocol 2 only for logs and resumable turns, and 3 for maps", async (t) => {
  const Resuming = entity("Other", { state: {}, turns: { a: resumable(async function* () {}) } });
  const protocolOf = async (...kinds: Kind[]) => {
    const response = await manifest(await listen(t, handler(...kinds)));
    return ((await response.json()) as { protocol: number }).protocol;
  };
  const found = [
    await protocolOf(Gate),
    await protocolOf(Reading),
    await protocolOf(Gate, Resuming),
    await protocolOf(entity("Mapping", { state: {}, maps: { a: map() } }), Resuming),
  ];
  assert.deepEqual(found, [1, 2, 2, 3]);
});

test("a refused read, a rounded entry and a missing turn id fail their turn", async (t) => {
  captureLog(t);
  const host = await listen(t, (request, response) => {
    if (request.url?.includes("token=late")) response.writeHead(410).end("it was dropped\n");
    else response.end('{"entries":[{"version":1,"value":{"id":9007199254740993}}]}');
  });
  const logs = { lines: { first: 0, end: 1 } };
  const reading = (n: number, token: string) =>
    line(n, "read", { logs, read: `${host}/read?token=${token}` });
  const body = reading(1, "late") + reading(2, "valid") + line(3, "id");
  const text = await (await post(await listen(t, handler(Reading)), body)).text();
  assert.match(text, /"n":1,"failed":".*Gate\.lines: it was dropped"/);
  assert.match(text, /"n":2,"failed":".*Gate\.lines\[0\]\.id is an integer beyond/);
  assert.match(text, /"n":3,"failed":".*no turnId/);
});
