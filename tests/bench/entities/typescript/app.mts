// The kinds of ../hosted.py. A count of calls and a sum of their serial numbers reveal any repeat.
import { entity, serve } from "parti";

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

await serve(Counter, Tally);
