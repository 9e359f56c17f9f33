// Prints for several kinds whether they start and run a turn, or why not.

import { rmSync } from "node:fs";
import { EntityError, entity, map } from "parti";
import { Sandbox } from "parti/testing";
import { z } from "zod";

if (process.argv.includes("vanish")) rmSync(import.meta.filename);

const one = () => 1;
const prompt = () => ({ note: "x" });
const helped = (c) => one();

const KINDS = {
  counter: { state: { count: 0 }, turns: { run: (c) => (c.state.count += one()) } },
  "no helper": {
    state: { said: [] },
    turns: {
      run(c, text = "a b", { limit: most = 5 } = {}) {
        // A comment, a string or a pattern does not use one().
        if (text.length > most) throw new EntityError("TooLong", `${text}: one()`);
        for (const word of text.split(/ |one/)) c.state.said.push({ word, at: Date.now() });
        const { said } = c.state;
        return said
          .map((x) => x.word)
          .filter(function (word) {
            return word;
          });
      },
    },
  },
  schema: { state: z.object({ list: z.array(z.string()).default([]) }), turns: { run: helped } },
  array: { state: { list: [] }, turns: { run: helped } },
  optional: { state: { n: 0, last: undefined }, turns: { run: helped } },
  dictionary: { state: {}, turns: { run: helped } },
  map: { state: { n: 0 }, maps: { byId: map() }, turns: { run: helped } },
  shadowed: { state: { list: [] }, turns: { run: (c) => [(one) => one, one()].length } },
  "global name": { state: { list: [] }, turns: { run: (c) => c.state.list.push(prompt()) } },
  union: { state: { last: false }, turns: { run: (c) => (c.state.last = prompt()) } },
};

const outcomes = {};
for (const [name, definition] of Object.entries(KINDS)) {
  const Kind = entity("Kind", definition);
  let step = "start";
  try {
    const sandbox = new Sandbox(Kind);
    step = "turn";
    await sandbox.entity(Kind, "a").run();
  } catch (error) {
    outcomes[name] = [step, String(error)];
  }
}
console.log(JSON.stringify(outcomes));
