// The TypeScript entities of computing.py. With the argument "cured", they refuse old calls.

import { entity, serve } from "parti";

const cured = process.argv[2] === "cured";

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}

const Model = entity("Model", {
  state: { calls: 0 },
  turns: {
    on_loop(c, seconds: number) {
      if (cured && Date.now() - c.now.getTime() > 200) throw new Error("Busy");
      for (const until = cpuSeconds() + seconds; cpuSeconds() < until; );
      c.state.calls++;
    },
  },
});

await serve(Model);
