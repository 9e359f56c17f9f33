// The TypeScript side of the overload benchmark. With the argument "entities" it serves entities.
// With "post" it sends messages and with "call" it calls entities, for `piped` in service.py.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, entity, type PartiError, serve } from "parti";

const OUTCOMES = { no: "not executed", unknown: "unknown", yes: "failed" };

const Sleeper = entity("Sleeper", {
  state: { calls: 0 },
  turns: {
    async work(c, seconds: number) {
      if (seconds < 0) process.exit(1);
      if (seconds) await sleep(seconds * 1000);
      c.state.calls++;
    },
  },
});

const mode = process.argv[2];
if (mode === "entities") await serve(Sleeper);
else {
  const client = new Client();
  for await (const line of createInterface(process.stdin)) {
    const { n, key, work_s: seconds, timeout_s: timeout } = JSON.parse(line);
    const timeoutMs = timeout * 1000;
    const end = (outcome: string, detail = "") => console.log(JSON.stringify({ n, outcome, detail }));
    const made =
      mode === "call"
        ? client.entity(Sleeper, key, { timeoutMs }).work(seconds)
        : client.send(key, String(seconds), { timeoutMs, idempotent: seconds < 0 });
    made.then(
      () => end("answered"),
      (error: PartiError) => end(OUTCOMES[error.executed], error.reason),
    );
  }
}
