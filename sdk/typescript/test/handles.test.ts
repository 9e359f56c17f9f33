// Methods whose names libraries look for, and the ways in which a turn can use its context.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { entity, type Kind, log, remote } from "../src/index.js";
import { Sandbox } from "../src/testing.js";

type Methods = Record<string, () => number>;

function counting(name: string) {
  const count = (c: { state: { n: number } }) => ++c.state.n;
  return entity("Odd", { state: { n: 0 }, turns: { [name]: count } }) as Kind<Methods, Methods>;
}

const ORDINARY = ["toJSON", "toString", "valueOf", "id", "inspect", "constructor", "name", "code"];

for (const name of [...ORDINARY, "onModuleInit", "asymmetricMatch", "hasAttribute"]) {
  test(`a method named ${name} can be called and told`, async () => {
    const Odd = counting(name);
    const Teller = entity("Teller", {
      state: {},
      turns: { send: (c) => c.tell(Odd, "a")[name]?.() },
    });
    const sandbox = new Sandbox(Odd, Teller);
    const elsewhere = remote<Methods>("Odd", {}, { hideHooks: false });
    const listed = remote<Methods>("Odd", { [name]: "call" });
    const handles = [Odd, elsewhere, listed].map((kind) => sandbox.entity(kind, "a"));
    JSON.stringify(Odd);
    await sandbox.entity(Teller, "a").send();
    await sandbox.advance();
    const counts = [];
    for (const handle of handles) counts.push(await handle[name]?.().finally(() => undefined));
    assert.deepEqual(counts, [2, 3, 4]);
  });
}

for (const name of ["toJSON", "toString", "valueOf", "id"]) {
  test(`a method named ${name} runs although nobody awaits it`, async () => {
    let runs = 0;
    const methods = { [name]: () => ++runs };
    for (const group of ["turns", "shared"]) {
      const Odd = entity("Odd", { state: {}, [group]: methods }) as Kind<Methods>;
      const sandbox = new Sandbox(Odd);
      const listed = remote<Methods>("Odd", { [name]: "call" });
      for (const kind of [Odd, listed, remote<Methods>("Odd", {}, { hideHooks: false })]) {
        void sandbox.entity<Methods>(kind, "a")[name]?.();
      }
      await nextIteration();
    }
    assert.equal(runs, 6);
  });

  test(`a remote kind's handle has no method ${name} unless it is listed`, () => {
    const handle = new Sandbox(counting(name)).entity(remote<Methods>("Odd"), "a");
    assert.equal(handle[name], ({} as Methods)[name]);
  });
}

test("a program can give a kind a helper with the name of a turn", () => {
  assert.equal(Object.assign(counting("add"), { add: () => "helper" }).add(), "helper");
});

test("a method that only newer code has can still be called", async () => {
  const handle = new Sandbox(counting("newer")).entity(counting("older"), "a");
  assert.equal(await handle.newer?.(), 1);
  await assert.rejects(async () => handle.missing?.(), { reason: "NOT_FOUND" });
});

test("a turn can log a handle for tells", async () => {
  const Odd = counting("add");
  const Teller = entity("Teller", {
    state: {},
    turns: { show: (c) => JSON.stringify(c.tell(Odd, "a")) },
  });
  assert.equal(await new Sandbox(Odd, Teller).entity(Teller, "a").show(), "{}");
});

test("a turn can use another through this, which is still the kind", async () => {
  const Cart = entity("Cart", {
    state: { count: 0 },
    turns: {
      add: (c, n: number) => (c.state.count += n),
      addPair(c): number {
        return this.add(c, 2);
      },
      addFour(c): [number, boolean] {
        this.addPair(c);
        return [this.addPair(c), Object.is(this, Cart)];
      },
    },
  });
  assert.deepEqual(await new Sandbox(Cart).entity(Cart, "a").addFour(), [4, true]);
});

/* eslint-disable @typescript-eslint/unbound-method */
test("each function of a context and of a log can be destructured", async () => {
  const Diary = entity("Diary", {
    state: { count: 0 },
    logs: { lines: log<string>() },
    turns: {
      add: ({ state }, n: number) => (state.count += n),
      plan({ tell, remind, cancelReminder, key }): void {
        tell(Diary, key).add(1);
        remind("add", { afterMs: 0, args: [10] });
        remind("add", { afterMs: 0, args: [100], name: "unwanted" });
        cancelReminder("unwanted");
      },
      write({ logs }) {
        const { append, extend, dropBefore, read } = logs.lines;
        extend(["a", "b"]);
        dropBefore(append("c") - 1);
        return read(-9);
      },
      reset: ({ deleteState }) => deleteState(),
      erase: ({ eraseEntity }) => eraseEntity(),
    },
  });
  const sandbox = new Sandbox(Diary);
  const diary = sandbox.entity(Diary, "a");
  await diary.plan();
  await sandbox.advance();
  assert.deepEqual([await diary.add(0), await diary.write()], [11, ["b", "c"]]);
  for (const clear of [diary.reset, diary.erase]) {
    await clear();
    assert.equal(await diary.add(1), 1);
  }
});

const bare = <T extends object>(fields: T) => Object.assign(Object.create(null) as T, fields);

test("an argument or a result without a prototype arrives as a plain object", async () => {
  const User = entity("User", {
    state: { last: null as unknown },
    turns: { keep: (c, value: unknown) => bare({ kept: (c.state.last = value) }) },
  });
  const user = new Sandbox(User).entity(User, "a");
  assert.deepEqual(await user.keep(bare({ at: [bare({ n: 2 })] })), { kept: { at: [{ n: 2 }] } });
  await assert.rejects(user.keep(bare({ at: new Date() })), /args\[0\]\.at is an instance of Date/);
});

test("a state refuses an object without a prototype, and names its field", async () => {
  type State = { counts: unknown };
  const schemaOf = (counts: unknown) => ({
    "~standard": {
      version: 1 as const,
      vendor: "test",
      validate: (saved: unknown) => ({ value: { counts, ...(saved as object) } }),
    },
  });
  const places: [(c: { state: State }) => unknown, RegExp][] = [
    [(c) => (c.state.counts = bare({})), /state\.counts is an object without a prototype/],
    [(c) => (c.state.counts = [{ a: bare({}) }]), /state\.counts\[0\]\.a is an object without/],
    [(c) => (c.state = bare({ counts: 1 })), /state is an object without/],
  ];
  for (const declared of [(counts: unknown) => ({ counts }), schemaOf]) {
    const initial = declared(0) as State;
    for (const [change, error] of places) {
      const Words = entity("Words", {
        state: initial,
        turns: { change: (c) => void change(c) },
        shared: { read: (c) => c.state },
      });
      const words = new Sandbox(Words).entity(Words, "a");
      await assert.rejects(words.change(), error);
      assert.deepEqual(await words.read(), { counts: 0 });
    }
    const state = declared(bare({})) as State;
    assert.throws(() => entity("Words", { state }), /counts is an object without/);
  }
});
