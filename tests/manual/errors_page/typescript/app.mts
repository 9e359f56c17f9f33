// Entities that fail in every way, with the page's recipes. With a port, a web server instead.
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { BatchSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import * as Sentry from "@sentry/node";
import { call, entity, EntityError, intercepted, remote, serve } from "parti";
import { reportErrors } from "./report-errors.mjs";
import { traceHeaders, traceMethods } from "./trace-methods.mjs";

const spanProcessors = [new BatchSpanProcessor({ exporter: new OTLPTraceExporter() })];
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));

/** Throws once for each key, and notes that in the key's folder. */
async function fail({ key, signal }: { key: string; signal: AbortSignal }): Promise<void> {
  Sentry.addBreadcrumb({ category: "test", message: key });
  await sleep(20, undefined, { signal });
  const folder = `${process.env.RAISED}/${key}`;
  if (existsSync(folder)) return;
  mkdirSync(`${folder}/${randomUUID()}`, { recursive: true });
  throw new Error("bug");
}

const Other = remote<{ turn(): void; reserve(): void; ship(): void }>("Shop");
const Shop = entity("Shop", {
  state: {},
  turns: {
    turn: (c) => fail(c),
    async *stream(c) {
      yield 1;
      await fail(c);
    },
    tells: (c) => c.tell(Other, `to-${c.key}`).turn(),
    reminds: (c) => c.remind("turn", { afterMs: 300 }),
    expected() {
      throw new EntityError("Expected");
    },
    order: (c) => c.tell(Other, "depot").ship(),
    ship() {},
  },
  shared: {
    shared: (c) => fail(c),
    checkout: (c) => c.call(Other, "stock").reserve(),
    reserve() {},
  },
});

if (process.argv[2]) {
  createServer((_, response) =>
    trace.getTracer("web").startActiveSpan("GET", async (span) => {
      await call(Shop, "cart", { headers: traceHeaders() }).checkout();
      await call(Shop, "cart", { headers: traceHeaders() }).order();
      span.end();
      response.writeHead(204).end();
    }),
  ).listen(Number(process.argv[2]), "127.0.0.1");
} else await serve(...intercepted([Shop], traceMethods, reportErrors));
