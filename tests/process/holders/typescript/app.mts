// The TypeScript holder of the table. programs.py describes its arguments and notes.

import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Lock } from "parti";

const [folder, member] = [process.argv[3], process.env.PARTI_MEMBER];

async function work(lock: Lock) {
  // Entering is the first unit, also if the lock is lost already and so has no token.
  const token = lock.held ? lock.token : 0;
  for (let number = 0; number === 0 || (number < 3 && lock.held); number++) {
    appendFileSync(`${folder}/notes`, `${member} begin ${token} ${number}\n`);
    while (existsSync(`${folder}/hold-${member}`)) await sleep(20);
    appendFileSync(`${folder}/notes`, `${member} end ${token} ${number}\n`);
  }
}

await new Client().withLock("lock", work, { ttlMs: 3000 });
