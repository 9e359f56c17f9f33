// Serves the kind Book of ../kinds.py. With the argument `jobs`, it runs the jobs of ../programs.py.
import { createInterface } from "node:readline";
import { Client, entity, fanOut, log, map, remote, serve } from "parti";
import { Sandbox } from "parti/testing";

type Row = { id: number; name: string; price: number; paid: boolean; note: string | null; tags: string[]; at: string };
type Note = [key: string, count: number, text: string];
type Pairs = [string, string][];

const Other = remote<{ add(): number; note(note: Note): null }>("Book");

const Book = entity("Book", {
  state: { count: 0, records: [] as Row[] },
  logs: { entries: log<Row>() },
  maps: { by_key: map<Row>() },
  turns: {
    add: (c) => (c.state.count += 1),
    fill: (c, records: Row[]) => (c.state.records = records),
    touch(c) {
      c.state.records[0].id += 1;
      return c.state.records.length;
    },
    append(c, records: Row[]) {
      c.logs.entries.extend(records);
      return c.logs.entries.end;
    },
    store(c, records: Row[]) {
      records.forEach((record, n) => c.maps.by_key.set(String(n), record));
      return records.length;
    },
    async store_next(c, record: Row) {
      c.maps.by_key.set(String((c.state.count += 1)), record);
      return (await c.maps.by_key.page({ limit: 1 })).size;
    },
    async edit(c, keys: string[]) {
      const found = await c.maps.by_key.getMany(keys);
      for (const record of found.values()) record.id += 1;
      return found.size;
    },
    async *say(_, chunks: string[]) {
      yield* chunks;
    },
    tell_all(c, texts: string[]) {
      for (const text of texts) c.tell(Other, `${c.key}-to`).note([c.key, texts.length, text]);
    },
    remind_all(c, texts: string[], apartMs: number = 0) {
      texts.forEach((text, n) => c.remind("note", { afterMs: n * apartMs, name: String(n), args: [[c.key, texts.length, text]] }));
    },
    note(c, [key, count]: Note) {
      if ((c.state.count += 1) === count) c.tell(Other, `${key}-done`).add();
    },
  },
  shared: {
    read: (c) => c.logs.entries.read(0),
    async look_up(c, keys: string[]) {
      const found = await c.maps.by_key.getMany(keys);
      return keys.map((key) => found.get(key)!);
    },
    page: async (c) => [...(await c.maps.by_key.page({ limit: 1000 })).values()],
    total: (c) => c.state.count,
  },
  watches: { follow: fanOut((c) => c.state.count) },
});

async function inOrder<T, R>(items: T[], call: (item: T) => Promise<R>): Promise<R[]> {
  const results = [];
  for (const item of items) results.push(await call(item));
  return results;
}

async function first<T, R>(count: number, items: AsyncIterable<T>, read: (item: T) => R): Promise<R[]> {
  const results = [];
  for await (const item of items) if (results.push(read(item)) === count) break;
  return results;
}

function jobsOf(client: Client): Record<string, (...args: any[]) => unknown> {
  const { store } = client;
  return {
    send: (pairs: Pairs) => Promise.all(pairs.map(async ([key, text]) => String((await client.send(key, text)).data))),
    echo: async (payload: Buffer) => (await client.send("key", payload)).data.equals(payload),
    stream: (text: string) => first(Infinity, client.stream("stream", text), String),
    put: (pairs: Pairs) => inOrder(pairs, ([key, text]) => store.put(key, text)),
    get: (keys: string[]) => inOrder(keys, async (key) => String((await store.get(key))?.value)),
    txn: async (pairs: Pairs) => (await store.txn({ then: pairs.map(([key, value]) => ({ op: "put", key, value })) })).succeeded,
    range: async (prefix: string) => (await store.range(prefix)).entries.map((entry) => String(entry.value)),
    watch: async (prefix: string, after: number, count: number) => first(count, await store.watch(prefix, { after }), (x) => String(x.value)),
    lock: (name: string, length: number) => Promise.all(Array.from({ length }, () => client.withLock(name, (lock) => lock.token))),
    add: (keys: string[]) => Promise.all(keys.map((key) => client.entity(Book, key).add())),
    fill: (key: string, records: Row[]) => client.entity(Book, key).fill(records),
    say: (key: string, chunks: string[]) => first(Infinity, client.entity(Book, key).say(chunks), String),
    round_trip(saved: Buffer) {
      const records = JSON.parse(saved.toString());
      return Buffer.from(JSON.stringify(records)).length && records.length;
    },
    sandbox_calls(keys: string[]) {
      const sandbox = new Sandbox(Book);
      return inOrder(keys, (key) => sandbox.entity(Book, key).add());
    },
    async sandbox_map(records: Row[]) {
      const book = new Sandbox(Book).entity(Book, "a");
      await book.store(records);
      return (await book.page()).length;
    },
    sandbox_map_turns(records: Row[]) {
      const book = new Sandbox(Book).entity(Book, "a");
      return inOrder(records, (record) => book.store_next(record));
    },
    async sandbox_reminders(texts: string[]) {
      const sandbox = new Sandbox(Book);
      await sandbox.entity(Book, "a").remind_all(texts, 1000);
      await sandbox.advance(1000 * texts.length);
      return sandbox.entity(Book, "a").total();
    },
  };
}

if (process.argv[2] === "jobs") {
  const jobs = jobsOf(new Client(process.env.URL || "http://127.0.0.1:1")); // a sandbox needs no server
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  for (let line = await lines.next(); !line.done; line = await lines.next()) {
    const [job, ...args] = JSON.parse(line.value);
    if (job === "echo") args[0] = Buffer.from(args[0]);
    if (job === "round_trip") args[0] = Buffer.from(JSON.stringify(args[0]));
    console.log();
    await lines.next();
    const result = await jobs[job](...args);
    console.log();
    await lines.next();
    console.log(JSON.stringify(result));
  }
} else {
  await serve(Book);
}
