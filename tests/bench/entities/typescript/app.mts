// The kinds of ../hosted.py. A count of calls and a sum of their serial numbers reveal any repeat.
import { Client, entity, log, serve } from "parti";

const Tally = entity("Tally", {
  state: { count: 0, total: 0 },
  turns: {
    note(c, serial: number) {
      c.state.count += 1;
      c.state.total += serial;
    },
  },
  shared: { read: (c) => [c.state.count, c.state.total] },
});

const Counter = entity("Counter", {
  state: { count: 0, rung: 0, total: 0 },
  turns: {
    add: (c) => (c.state.count += 1),
    add_and_tell(c, serial: number) {
      c.tell(Tally, String(serial % 64)).note(serial);
      if (serial % 7 === 0) c.remind("ring", { afterMs: 500, name: String(serial), args: [serial] });
      return (c.state.count += 1);
    },
    ring(c, serial: number) {
      c.state.rung += 1;
      c.state.total += serial;
    },
  },
  shared: { read: (c) => [c.state.rung, c.state.total] },
});

// As the class Journal of ../journals.py.
const folded = (digest: number, serials: number[]) => serials.reduce((x, y) => (x * 31 + y) % 1_000_000_007, digest);

const Journal = entity("Journal", {
  state: { count: 0, digest: 0 },
  logs: { serials: log<number>() },
  turns: {
    async write(c, serial: number) {
      const count = c.state.count + 1;
      const { serials } = c.logs;
      let { digest } = c.state;
      if (count % 7 === 0) {
        digest = folded(digest, await serials.read(serials.first));
        c.deleteState();
      } else if (count % 3 === 0) {
        digest = folded(digest, await serials.read(serials.first, 1));
        serials.dropBefore(serials.first + 1);
      }
      serials.append(serial);
      c.state.digest = digest;
      return (c.state.count = count);
    },
  },
  shared: { journal: async (c) => ({ digest: c.state.digest, serials: await c.logs.serials.read(c.logs.serials.first) }) },
});

// With the arguments `call CALLS CALLERS`, each caller makes that many calls.
async function call(calls: number, callers: number) {
  const client = new Client();
  const caller = async (_: unknown, key: number) => {
    for (let count = 0; count < calls; count += 1) await client.entity(Counter, String(key)).add();
  };
  await Promise.all(Array.from({ length: callers }, caller));
  process.exit(0);
}

if (process.argv[2] === "call") await call(Number(process.argv[3]), Number(process.argv[4]));
// Without the argument, the manifest has no logs, so that a released host can serve it.
await (process.argv[2] === "journal" ? serve(Counter, Tally, Journal) : serve(Counter, Tally));
