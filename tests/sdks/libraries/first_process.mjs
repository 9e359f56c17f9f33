// Serves entities, takes the steps in its arguments, and sends SIGTERM to itself.

import { mock } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { entity, serve } from "parti";

async function shutDown() {
  await sleep(100);
  console.log("flushed");
  process.exit(7);
}

const STEPS = {
  serve: () => serve([entity("Cart", { state: {} })], { port: 0 }),
  on: () => process.on("SIGTERM", shutDown),
  once: () => process.once("SIGTERM", shutDown),
  // These five leave the exit to the SDK.
  log: () => process.once("SIGTERM", () => console.log("flushed")),
  flush: () => process.once("SIGTERM", () => sleep(100).then(() => console.log("flushed"))),
  ignore: () => process.once("SIGTERM", () => undefined),
  fail() {
    process.on("unhandledRejection", () => undefined); // as Sentry does
    process.once("SIGTERM", () => Promise.reject("flushed"));
  },
  // It never finishes, like `close` of a server with an open stream, and skips 10 s.
  hang() {
    process.once("SIGTERM", () => {
      mock.timers.enable({ apis: ["setTimeout"] });
      setImmediate(() => mock.timers.tick(10_000));
      return new Promise(() => undefined);
    });
  },
  prependOnce: () => process.prependOnceListener("SIGTERM", shutDown),
  off: () => process.off("SIGTERM", shutDown),
  clear: () => process.removeAllListeners("SIGTERM"),
  // Nest runs its hooks, removes its listener, and then sends the signal again.
  async nest() {
    const [{ Module }, { NestFactory }] = [
      await import("@nestjs/common"),
      await import("@nestjs/core"),
    ];
    class Shop {
      onApplicationShutdown = () => sleep(100).then(() => console.log("flushed"));
    }
    Module({})(Shop);
    (await NestFactory.createApplicationContext(Shop, { logger: false })).enableShutdownHooks();
  },
  // It acts only if it is the only listener.
  "signal-exit": async () => (await import("signal-exit")).onExit(() => console.log("flushed")),
};

console.log("pid", process.pid);
for (const step of process.argv.slice(2)) await STEPS[step]();
process.kill(process.pid, "SIGTERM");
setTimeout(() => process.exit(99), 20_000);
