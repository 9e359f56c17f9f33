// The compiler checks this file: each expected error must occur.

import assert from "node:assert/strict";
import { test } from "node:test";
import { call, entity, fanOut, log, remote } from "../src/index.js";
import { Sandbox } from "../src/testing.js";

const Customer = entity("Customer", {
  state: { bought: 0, tags: [] as string[] },
  turns: { thank: (c, count: number) => (c.state.bought += count) },
  shared: { bought: (c) => c.state.bought },
});

const Article = entity("Article", {
  state: { sold: 0 },
  turns: {
    sell(c, count: number) {
      c.remind("restock", { afterMs: 1 });
      c.tell(Customer, "alice").thank(count);
      c.tell(Article, "other").restock();
      return (c.state.sold += count);
    },
    restock(c) {
      c.state.sold = 0;
    },
    mistakes(c) {
      // @ts-expect-error: no such turn
      c.remind("restok", { afterMs: 1 });
      // @ts-expect-error: wrong argument
      c.tell(Customer, "alice").thank("2");
      // @ts-expect-error: a shared method cannot be told
      assert.ok(c.tell(Customer, "alice").bought);
      // @ts-expect-error: wrong type of a field
      c.state.sold = "many";
    },
  },
  shared: {
    change(c) {
      // @ts-expect-error: the state is read-only
      c.state.sold = 1;
    },
  },
});

test("calls have the types of their methods", async () => {
  const sandbox = new Sandbox(Article, Customer);
  const sold: number = await sandbox.entity(Article, "apple").sell(2);
  // @ts-expect-error: wrong result
  const bought: string = await sandbox.entity(Customer, "alice").bought();
  const elsewhere = remote<{ sell(count: number): number }>("Article");
  const more: number = await sandbox.entity(elsewhere, "apple").sell(1);
  // @ts-expect-error: wrong argument
  await sandbox.entity(Article, "pear").sell("2");
  assert.deepEqual([sold, bought, more], [2, 0, 3]);
});

const Room = entity("Room", {
  state: { guests: [] as string[] },
  turns: { enter: (c, name: string) => c.state.guests.push(name), tidy() {} },
  shared: {
    find: (c, name: string) => c.state.guests.find((guest) => guest === name),
    findNextDoor: (_, name: string): Promise<string | undefined> => call(Room, "next").find(name),
  },
});

test("a result that may be undefined keeps its type", async () => {
  const room = new Sandbox(Room).entity(Room, "a");
  const guest: string | undefined = await room.find("ann");
  const nothing: Promise<void> = room.tidy();
  assert.equal(guest, undefined);
  await nothing;
});

test("a shared method that calls its own kind keeps the types of the kind", async () => {
  const room = new Sandbox(Room).entity(Room, "a");
  // @ts-expect-error: the result is a string
  const count: number = await room.findNextDoor("bob");
  assert.deepEqual([count, await room.findNextDoor("ann")], [undefined, undefined]);
});

test("fanOut keeps the types of a subscription, also as a kind's only method", async () => {
  const Plain = entity("Plain", {
    state: { n: 1 },
    watches: { sum: fanOut((c, more: number) => c.state.n + more) },
  });
  const Logged = entity("Logged", {
    state: {},
    logs: { lines: log<string>() },
    watches: { lines: fanOut((c) => c.logs.lines.read(0)) },
  });
  const sandbox = new Sandbox(Plain, Logged);
  const sums: AsyncGenerator<number, void> = sandbox.entity(Plain, "a").sum(2);
  const lines: AsyncGenerator<readonly string[], void> = sandbox.entity(Logged, "a").lines();
  assert.deepEqual([(await sums.next()).value, (await lines.next()).value], [3, []]);
  // @ts-expect-error: the argument is a number
  sandbox.entity(Plain, "a").sum("2");
});
