// A stock Hocuspocus server. The gateway sends each document's WebSockets to a single one of them.
import { readFileSync } from "node:fs";
import { Server } from "@hocuspocus/server";
import * as Y from "yjs";
import { load, save } from "./store.mjs";

const FILES = {
  "/edit": ["text/html; charset=utf-8", "index.html"],
  "/edit/editor.js": ["text/javascript", "build/editor.js"],
};
const epochs = new WeakMap(); // the epoch under which each open document was loaded
const log = (what, name) => console.log(`${new Date().toISOString()} ${what} ${name}`);

// A hook that throws null ends Hocuspocus's handling of the request without an error.
new Server({
  address: "127.0.0.1",
  port: Number(process.env.PORT),
  quiet: true,
  async onRequest({ request, response }) {
    const [type, file] = FILES[request.url] ?? [];
    if (file) response.setHeader("content-type", type).end(readFileSync(new URL(file, import.meta.url)));
    else response.writeHead(404).end();
    throw null;
  },
  // A copy from an earlier epoch is stale. The client connects again after it is unloaded.
  async onUpgrade({ request: { headers }, socket, instance }) {
    const open = instance.documents.get(headers["parti-key"]);
    if (!open || epochs.get(open) === headers["parti-epoch"]) return;
    socket.destroy();
    throw null;
  },
  // Hocuspocus names the document in its messages, and the gateway sees only the URL.
  async onConnect({ documentName, requestHeaders }) {
    if (documentName !== requestHeaders["parti-key"]) throw new Error("the URL names another document");
  },
  async onLoadDocument({ document, documentName, requestHeaders }) {
    epochs.set(document, requestHeaders["parti-epoch"]);
    const saved = await load(documentName, epochs.get(document));
    if (saved.length) Y.applyUpdate(document, saved);
    log("opened", documentName);
  },
  async onStoreDocument({ document, documentName }) {
    const saving = save(documentName, epochs.get(document), Y.encodeStateAsUpdate(document));
    await saving.catch((error) => log(`not saved (${error.message})`, documentName));
  },
  async onDisconnect({ documentName, clientsCount }) {
    if (!clientsCount) log("idle", documentName);
  },
  async afterUnloadDocument({ documentName }) {
    log("closed", documentName);
  },
}).listen();
