// The entities of nodes.py for the entity host. The argument is a file with the keys of graphs.py.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import * as parti from "parti";

const KEYS = JSON.parse(readFileSync(process.argv[2], "utf8"));
const sum = async (promises) => (await Promise.all(promises)).reduce((a, b) => a + b, 0);

function keyOf({ keys, partition }, number, callersKey) {
  if (keys === 0) return callersKey;
  if (partition >= 0) return KEYS[partition][number % keys];
  return KEYS[number % KEYS.length][Math.floor(number / KEYS.length) % keys];
}

async function call(c, gather, number, timeoutS) {
  const options = { timeoutMs: timeoutS * 1000 };
  const target = c.call(kinds[gather.kind], keyOf(gather, number, c.key), options);
  if (gather.method === "run") return target.run(gather, number, timeoutS);
  if (gather.method === "read") return target.read();
  for await (const chunk of target.watch()) return chunk;
}

const node = (name) =>
  parti.entity(name, {
    state: {},
    watches: { watch: () => 1 },
    shared: {
      read: () => 1,
      async run(c, gather, number, timeoutS) {
        await sleep(gather.pause_ms);
        const calls = gather.then.flatMap((each) =>
          Array.from({ length: each.width }, (_, n) =>
            call(c, each, number * each.width + n, timeoutS),
          ),
        );
        return 1 + (await sum(calls));
      },
    },
  });

const kinds = { Left: node("Left"), Right: node("Right") };
await parti.serve(...Object.values(kinds));
