// The options of the server, and its life beside other routes.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { Agent, createServer, type IncomingMessage, request, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Client, entity, handler, middleware, serve } from "../src/index.js";
import { AS_HOST, captureLog, listen, until } from "./support.js";

const gate = new EventEmitter();
const Gate = entity("Gate", {
  state: { id: 0 },
  turns: {
    wait: () => (gate.emit("entered"), once(gate, "open")),
    fail: () => Promise.reject(new Error("broken")),
  },
});

function urlOf(server: Server): string {
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function run(
  url: string,
  method: string,
  headers: Record<string, string> = AS_HOST,
): Promise<string> {
  const line = { n: 1, kind: "Gate", method, key: "a", args: [], state: { old: 1 }, version: 1 };
  const agent = new Agent({ keepAlive: true });
  const sent = request(`${url}/parti/turns`, { method: "POST", agent, headers });
  sent.end(JSON.stringify({ ...line, now_ms: 0, timeout_ms: 60_000 }));
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return text(response);
}

function recorder() {
  const lines: string[] = [];
  const warn = (message: string) => lines.push(`warn ${message}`);
  return { lines, warn, error: (message: string) => lines.push(`error ${message}`) };
}

test("serve takes a port and a logger", async (t) => {
  const [onConsole, logger] = [captureLog(t), recorder()];
  await assert.rejects(serve([Gate], { port: NaN }), /port must be .* not NaN/);
  const server = await serve([Gate], { port: 0, logger });
  t.after(() => server.close());
  await run(urlOf(server), "fail");
  assert.match(logger.lines.join(), /^warn .*state\.old.*,error .*Gate\.fail .*broken\n +at /s);
  assert.deepEqual(onConsole, []);
});

test("a logger that throws loses neither the answer nor the line", async (t) => {
  const onConsole = captureLog(t);
  const logger = { warn: () => assert.fail("full"), error: () => assert.fail("full") };
  assert.match(await run(await listen(t, handler([Gate], { logger })), "fail"), /Error: broken/);
  assert.match(onConsole.join(), /logger has failed.*Gate\.fail failed/s);
});

test("a client warns its logger of a stream that keeps being interrupted", async (t) => {
  const [logger, stop] = [recorder(), new AbortController()];
  const client = new Client(await listen(t, (_, response) => response.end()), { logger });
  const observed = client.observe("a", { signal: stop.signal }).next();
  await until(() => logger.lines.join().includes("keeps being interrupted"));
  stop.abort();
  await assert.rejects(observed);
});

test("close waits for a running turn, and then ends its connection", async (t) => {
  captureLog(t);
  const server = await serve([Gate], { port: 0 });
  t.after(() => server.closeAllConnections());
  const answer = run(urlOf(server), "wait");
  await once(gate, "entered");
  const closed = once(server.close(), "close", { signal: AbortSignal.timeout(30_000) });
  gate.emit("open");
  assert.match(await answer, /"ok":\[\]/);
  await closed;
});

test("the host's connection has no idle timeout in a server that has one", async (t) => {
  captureLog(t);
  const server = createServer(middleware([Gate])).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const received = once(server, "request") as Promise<[IncomingMessage]>;
  await run(urlOf(server), "fail");
  assert.equal((await received)[0].socket.timeout, 0);
});

test("a body that a parser has taken fails with the remedy", async (t) => {
  const entities = middleware([Gate]);
  const url = await listen(t, (incoming, response) => {
    void text(incoming).then(() => entities(incoming, response));
  });
  assert.match(await run(url, "fail"), /before any body parser/);
});

test("middleware works under a path that the framework removes", async (t) => {
  captureLog(t);
  const entities = middleware([Gate]);
  const url = await listen(t, (incoming, response) => {
    Object.assign(incoming, { originalUrl: incoming.url, url: "/turns" });
    entities(incoming, response, () => response.end("passed on"));
  });
  assert.match(await run(url, "fail"), /Error: broken/);
  assert.equal(await (await fetch(`${url}/parti/other`)).text(), "passed on");
});

for (const mount of [handler, middleware] as (typeof middleware)[]) {
  test(`${mount.name} runs nothing for a client without the host's secret`, async (t) => {
    const [logger, secret] = [recorder(), AS_HOST["parti-host-secret"]];
    const url = await listen(t, mount([Gate], { logger }));
    for (const given of ["", secret.slice(1), `${secret}x`, secret.toUpperCase()]) {
      assert.match(await run(url, "fail", { "parti-host-secret": given }), /only the entity host/);
    }
    assert.match(await run(url, "fail", {}), /only the entity host/);
    assert.equal((await fetch(`${url}/parti/manifest`)).status, 403);
    assert.equal(logger.lines.length, 1);
    assert.match(logger.lines.join(), /PARTI_HOST_SECRET.*update the host/);
    assert.match(await run(url, "fail"), /Error: broken/);
  });

  test(`${mount.name} accepts no client if it has no secret`, async (t) => {
    const logger = recorder();
    process.env.PARTI_HOST_SECRET = "";
    const listener = mount([Gate], { logger });
    process.env.PARTI_HOST_SECRET = AS_HOST["parti-host-secret"];
    const url = await listen(t, listener);
    for (const headers of [{}, { "parti-host-secret": "" }, AS_HOST]) {
      assert.match(await run(url, "fail", headers), /only the entity host/);
    }
    assert.match(logger.lines.join(), /PARTI_HOST_SECRET is not set/);
  });
}

test("serve has no web clients, so it works with a host that sends no secret", async (t) => {
  const server = await serve([Gate], { port: 0, logger: recorder() });
  t.after(() => server.close());
  assert.match(await run(urlOf(server), "fail", {}), /Error: broken/);
  assert.match(await (await fetch(`${urlOf(server)}/parti/manifest`)).text(), /"private":true/);
});
