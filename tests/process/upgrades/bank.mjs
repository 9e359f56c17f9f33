// A transfer in a shared method, as the SDK of 0.14 allows it.

import { setTimeout as sleep } from "node:timers/promises";
import { entity, serve } from "parti";

const Account = entity("Account", {
  state: { cents: 0 },
  turns: { add: (c, cents) => (c.state.cents += cents) },
  shared: {
    async transfer(c, to) {
      await c.call(Account, c.key).add(-1);
      await sleep(300); // so that each change of the cluster meets transfers that are half done
      await c.call(Account, to).add(1);
    },
  },
});

await serve(Account);
