// Errors that a method leaves uncaught, in a real process.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import type { Answer } from "../src/protocol.js";
import { until } from "./support.js";

async function start(t: TestContext) {
  const script = fileURLToPath(new URL("careless.js", import.meta.url));
  const child = spawn(process.execPath, [script], { env: { PORT: "0" } });
  t.after(() => child.kill());
  let log = "";
  child.stderr.on("data", (data: Buffer) => (log += String(data)));
  const port = Number(String(await once(child.stdout, "data")));
  const run = async (...methods: string[]) => {
    const fields = { kind: "Careless", key: "a", args: [], state: null, version: 1, now_ms: 0 };
    const lines = methods.map((method, n) => ({ n, method, ...fields, timeout_ms: 60_000 }));
    const body = lines.map((line) => JSON.stringify(line)).join("\n");
    const response = await fetch(`http://127.0.0.1:${port}/parti/turns`, { method: "POST", body });
    const texts = (await response.text()).trim().split("\n").sort();
    return texts.map((text) => JSON.parse(text) as Answer).map(({ ok, failed }) => failed ?? ok);
  };
  return { child, run, log: () => log };
}

test("an uncaught error fails only the turn that caused it", async (t) => {
  const { run } = await start(t);
  const outcomes = await run("works", "rejects", "rejectsLater", "throwsInTimer", "works");
  assert.deepEqual(outcomes, ["fine", ...Array<string>(3).fill("Error: careless"), "fine"]);
});

test("an uncaught error after the end of its turn is logged", async (t) => {
  const { run, log } = await start(t);
  await run("throwsAfterItsEnd");
  await until(() => /Careless\.throwsAfterItsEnd .*key "a".*careless/.test(log()));
  assert.deepEqual(await run("works"), ["fine"]);
});

test("an uncaught error outside of any method still ends the process", async (t) => {
  const { child, run, log } = await start(t);
  await run("works");
  child.stdin.write("now");
  assert.deepEqual(await once(child, "close"), [1, null]);
  assert.match(log(), /outside of any method/);
});
