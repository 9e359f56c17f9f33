// Runs background work for each partition, and stops it before another pod can begin.
// The sidecar needs the setting worker_partitions_path=/partitions.
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import type { ReadableStream } from "node:stream/web";
import { setTimeout as sleep } from "node:timers/promises";

const loaded = new Map<string, number>(); // the epoch of each partition between its PUT and its DELETE
let epochs: Record<string, number> = {}; // the epochs that the sidecar last reported
let validUntil = 0; // the end of the lease, on the clock of performance.now()

const holds = (partition: string, epoch: number) => epochs[partition] === epoch && performance.now() < validUntil;

// The background work. Each step asks first, because a frozen sidecar sends no notice.
setInterval(() => {
  for (const [partition, epoch] of loaded) {
    const time = Date.now();
    if (holds(partition, epoch)) console.log(`${time}: polling partition ${partition} in epoch ${epoch}`);
  }
}, 100);

createServer((request, response) => {
  const partition = request.url?.match(/^\/partitions\/(\d+)$/)?.[1];
  if (partition && request.method === "PUT") loaded.set(partition, Number(request.headers["parti-epoch"]));
  if (partition && request.method === "DELETE") loaded.delete(partition); // the next owner waits for the answer
  response.end();
}).listen(Number(process.env.PORT), "127.0.0.1");

async function followOwnership(): Promise<void> {
  const asked = performance.now();
  const response = await fetch(`${process.env.PARTI_URL}/v1/ownership`);
  if (!response.ok) throw new Error(await response.text());
  if (performance.now() - asked > 500) return response.body?.cancel(); // every lease would end that much early
  for await (const line of createInterface(Readable.fromWeb(response.body as ReadableStream))) {
    if (!line.startsWith("data: ")) continue;
    const event = JSON.parse(line.slice(6));
    epochs = event.epochs ?? epochs;
    validUntil = asked + event.valid_ms;
  }
}

for (;;) {
  await followOwnership().catch((error) => console.error(`cannot follow the ownership: ${error}`));
  validUntil = 0; // without the stream, nothing is owned
  await sleep(500);
}
