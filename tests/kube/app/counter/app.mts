// The entity of the Kubernetes scenario. At SIGTERM it reports what the rest of its pod is doing.
import { entity, serve } from "parti";

const Counter = entity("Counter", {
  state: { count: 0 },
  turns: { add: (c, amount: number) => (c.state.count += amount) },
});

async function report(): Promise<void> {
  const metrics = await (await fetch(`${process.env.PARTI_URL}/metrics`)).text();
  const owned = Number(/^parti_partitions_owned (\S+)/m.exec(metrics)?.[1]);
  const host = await fetch("http://127.0.0.1:5107/healthz");
  console.log(`stopping: ${owned} partitions, host ${host.status}`);
}

process.on("SIGTERM", () => void report().finally(() => process.exit()));
await serve(Counter);
console.log("serving");
