// Load for examples/docs: each document has one constant editor and a series of visitors.
//
// Each line on stdin is a JSON list of the URLs through which new connections go. The end of stdin
// stops the load; the program then loads each document afresh and prints what is missing.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { HocuspocusProvider, HocuspocusProviderWebsocket } from "@hocuspocus/provider";
import WebSocket from "ws";
import * as Y from "yjs";

const names = Array.from({ length: Number(process.argv[2]) }, (_, n) => `doc-${n}`);
const confirmed = new Map(names.map((name) => [name, new Set()]));
const closes = {};
let [urls, connections, edits, running] = [[], 0, 0, true];

// Spreads connections over the current URLs, as a Service does.
class Balanced extends WebSocket {
  constructor(url) {
    super(urls[connections++ % urls.length].replace("http", "ws") + new URL(url).pathname);
    this.on("error", () => {});
    const silence = setTimeout(() => this.terminate(), 12_000); // a frozen server closes nothing
    this.on("message", () => silence.refresh());
  }
}

function open(name) {
  const socket = new HocuspocusProviderWebsocket({
    url: `ws://127.0.0.1/docs/${name}`,
    WebSocketPolyfill: Balanced,
    ...{ delay: 200, minDelay: 200, maxDelay: 1_000 },
  });
  const provider = new HocuspocusProvider({ name, document: new Y.Doc(), websocketProvider: socket });
  provider.attach();
  const close = () => (provider.destroy(), socket.destroy());
  return { provider, socket, close, map: provider.document.getMap() };
}

async function settled({ provider }, seconds) {
  for (let n = 0; n < seconds * 20; n++) {
    if (provider.synced && !provider.hasUnsyncedChanges) return true;
    await sleep(50);
  }
  return false;
}

// Make one edit, and record it if a server confirms it in time.
async function edit(name, client, seconds) {
  const id = String(edits++);
  client.map.set(id, true);
  if (await settled(client, seconds)) confirmed.get(name).add(id);
}

// Type for about half a second, each document at its own pace, so that a fault finds unsaved changes.
async function type(name, client) {
  for (let n = 0; n < 10; n++) {
    client.map.set("typed", n);
    await sleep(40 + names.indexOf(name));
  }
}

async function stay(name) {
  const client = open(name);
  client.socket.on("close", ({ event }) => (closes[event.code] = (closes[event.code] ?? 0) + 1));
  while (running) await edit(name, client, 60).then(() => type(name, client));
  await sleep(5_000); // until the last visitor has left
  await settled(client, 60);
  client.socket.removeAllListeners();
  client.close();
}

async function visit(name) {
  while (running) {
    const client = open(name);
    if (await settled(client, 4)) await edit(name, client, 1);
    client.close();
    await sleep(1_000);
  }
}

async function missing(name) {
  const client = open(name);
  if (!(await settled(client, 60))) throw new Error(`${name} cannot be loaded`);
  const lost = [...confirmed.get(name)].filter((id) => !client.map.has(id));
  client.close();
  return lost.length;
}

const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);
let load;
for await (const line of createInterface({ input: process.stdin })) {
  urls = JSON.parse(line);
  load ??= Promise.all([...names.map(stay), ...names.map(visit)]);
  console.log(Math.min(...names.map((name) => confirmed.get(name).size)));
}
running = false;
await load;
await sleep(3_000); // until the servers have saved and unloaded the documents
const lost = sum(await Promise.all(names.map(missing)));
console.log(JSON.stringify({ confirmed: sum([...confirmed.values()].map((ids) => ids.size)), lost, closes }));
process.exit(0);
