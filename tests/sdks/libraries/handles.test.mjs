// Real loggers, matchers and frameworks get handles, and real parsers make arguments.

import assert from "node:assert/strict";
import { Console } from "node:console";
import { createServer } from "node:http";
import querystring from "node:querystring";
import { Writable } from "node:stream";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { format, inspect } from "node:util";
import { ConsoleLogger, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import * as Sentry from "@sentry/node";
import bunyan from "bunyan";
import * as chai from "chai";
import Fastify from "fastify";
import { buildSchema, graphql } from "graphql";
import { Client, entity, handler, remote } from "parti";
import { Sandbox } from "parti/testing";
import pino from "pino";
import winston from "winston";

process.env.PARTI_HOST_SECRET = "secret";
const AS_HOST = { method: "POST", headers: { "parti-host-secret": "secret" } };

// The two cannot be loaded into one process.
const { expect, equals } = await import(process.env.MATCHERS);
const MATCHERS = {
  expect: {
    jest: (value) => assert.throws(() => expect({ a: 1 }).toEqual(value), /toEqual/),
    "jest's message": (value) => assert.throws(() => expect(value).toBe(1), /Received/),
  },
  "@vitest/expect": { vitest: (value) => assert.equal(equals({ a: 1 }, value), false) },
};

const Cart = entity("Cart", {
  state: { last: null },
  turns: {
    keep: (c, item) => (c.state.last = item),
    fail() {
      throw new Error("100%s broken");
    },
  },
});

function sink(lines = []) {
  const write = (data, _, done) => (lines.push(String(data)), done());
  return new Writable({ write });
}

function winstonTo(stream, format) {
  return winston.createLogger({ format, transports: [new winston.transports.Stream({ stream })] });
}

const USES = {
  JSON: (value) => JSON.stringify(value),
  text: (value) => [`${value}`, value + "", String(value), value.toString()],
  inspect: (value) => inspect(value, { showHidden: true, getters: true }),
  format: (value) => format("%s %j %o %O %d", ...Array(5).fill(value)),
  console: (value) => new Console(sink()).table([value]),
  promise: async (value) => assert.equal(await value, value),
  pino: (value) => pino(sink()).info(value, "%s %j", value, value),
  "pino's errors": (value) => pino(sink()).error(Object.assign(new Error(), { value })),
  bunyan: (value) => bunyan.createLogger({ name: "a", stream: sink() }).info(value, "a"),
  winston: (value) => winstonTo(sink()).info("a", value),
  "winston's text": (value) => winstonTo(sink(), winston.format.simple()).info("a", { value }),
  "Nest's logger": (value) => new ConsoleLogger().stringifyMessage(value, "log"),
  assert: (value) => assert.throws(() => assert.deepEqual(value, { a: 1 }), assert.AssertionError),
  ...MATCHERS[process.env.MATCHERS],
  chai: (value) => assert.throws(() => chai.expect(value).to.eql(1), chai.AssertionError),
  async Sentry(value) {
    let sent = 0;
    const transport = () => ({ send: async () => (sent++, {}), flush: async () => true });
    const options = { dsn: "http://key@127.0.0.1:1/1", integrations: [], stackParser: () => [] };
    const client = new Sentry.NodeClient({ ...options, transport });
    client.captureEvent({ message: "a", extra: { value } });
    await client.close(5000);
    assert.equal(sent, 1);
  },
  async NestJS(value) {
    class Shop {}
    Module({ providers: [{ provide: "cart", useFactory: () => value }] })(Shop);
    const app = await NestFactory.createApplicationContext(Shop, { logger: false });
    await app.close();
  },
};

for (const [name, use] of Object.entries(USES)) {
  test(`${name} calls no entity`, async (t) => {
    const client = new Client("http://127.0.0.1:1");
    const perform = t.mock.method(client, "perform", async () => 7);
    for (const kind of [Cart, remote("Cart")]) {
      const handle = client.entity(kind, "a");
      for (const value of [handle, { session: { handle } }]) await use(value);
      await setImmediate();
      assert.deepEqual(
        perform.mock.calls.map((each) => each.arguments[0].method),
        [],
      );
      assert.equal(await handle.keep(), 7);
      perform.mock.resetCalls();
    }
  });
}

const INPUTS = {
  querystring: (use) => use(querystring.parse("name=apple")),
  "a pattern's groups": (use) => use(/(?<name>.*)/.exec("apple").groups),
  async GraphQL(use) {
    const schema = buildSchema("input Item { name: String } type Query { add(item: Item): Int }");
    let item;
    const rootValue = { add: (args) => void ({ item } = args) };
    await graphql({ schema, source: '{ add(item: { name: "apple" }) }', rootValue });
    return use(item);
  },
  async Fastify(use) {
    let query;
    await Fastify()
      .get("/", async (request) => (query = request.query))
      .inject("/?name=apple");
    return use(query);
  },
};

for (const [name, withInput] of Object.entries(INPUTS)) {
  test(`an input of ${name} arrives as a plain object`, async () => {
    const cart = new Sandbox(Cart).entity(Cart, "a");
    assert.deepEqual(await withInput((item) => cart.keep([item])), [{ name: "apple" }]);
  });
}

const LOGGERS = {
  pino: (stream) => pino(stream),
  bunyan: (stream) => bunyan.createLogger({ name: "a", stream }),
  winston: winstonTo,
  console: (stream) => new Console(stream),
};

for (const [name, make] of Object.entries(LOGGERS)) {
  test(`${name} gets a failure with its key and its stack trace`, async (t) => {
    const lines = [];
    const server = createServer(handler([Cart], { logger: make(sink(lines)) }));
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    t.after(() => server.close().closeAllConnections());
    const line = { n: 1, kind: "Cart", method: "fail", key: "alice", args: [], state: null };
    const body = JSON.stringify({ ...line, version: 1, now_ms: 0, timeout_ms: 60_000 });
    await fetch(`http://127.0.0.1:${server.address().port}/parti/turns`, { ...AS_HOST, body });
    assert.equal(lines.length, 1);
    assert.match(lines[0], /Cart\.fail failed .*alice.*100%s broken.*handles\.test\.mjs/s);
  });
}
