// A stock Hocuspocus server. The gateway sends each document's WebSockets to a single one of them.
import { readFileSync } from "node:fs";
import { IncomingMessage, MessageType, Server } from "@hocuspocus/server";
import * as Y from "yjs";
import { load, save } from "./store.mjs";

const FILES = {
  "/edit": ["text/html; charset=utf-8", "index.html"],
  "/edit/editor.js": ["text/javascript", "build/editor.js"],
};
const epochs = new WeakMap(); // the epoch under which each open document was loaded
const unconfirmed = new WeakMap(); // by document, a callback for each edit that awaits a save
const delayed = new WeakSet(); // the connections whose confirmations wait for a save
const log = (what, name) => console.log(`${new Date().toISOString()} ${what} ${name}`);

function isConfirmation(bytes) {
  const message = new IncomingMessage(bytes);
  message.readVarString(); // the document's name
  return message.readVarUint() === MessageType.SyncStatus;
}

// A hook that throws null ends Hocuspocus's handling of the request without an error.
new Server({
  address: "127.0.0.1",
  port: Number(process.env.PORT),
  quiet: true,
  debounce: 200,
  maxDebounce: 500,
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
    if (documentName !== requestHeaders.get("parti-key")) throw new Error("the URL names another document");
  },
  async onLoadDocument({ document, documentName, requestHeaders }) {
    epochs.set(document, requestHeaders.get("parti-epoch"));
    unconfirmed.set(document, []);
    const saved = await load(documentName, epochs.get(document));
    if (saved.length) Y.applyUpdate(document, saved);
    log("opened", documentName);
  },
  // Hocuspocus shares and confirms an edit at once. Hold the confirmation back until the next save.
  // Awaiting the save in this hook would also delay the connection's later edits.
  async beforeHandleMessage({ instance, connection, document, documentName }) {
    if (connection.readOnly || delayed.has(connection)) return;
    delayed.add(connection);
    const send = connection.send.bind(connection);
    connection.send = (bytes) => {
      if (!isConfirmation(bytes)) return send(bytes);
      unconfirmed.get(document).push(() => send(bytes));
      instance.storeDocumentHooks(document, { document, documentName }); // also if nothing was new
    };
  },
  async onStoreDocument({ document, documentName }) {
    const waiting = unconfirmed.get(document).splice(0);
    if (!waiting.length) return; // only clients edit, and an earlier call has handled their edits
    try {
      await save(documentName, epochs.get(document), Y.encodeStateAsUpdate(document));
      for (const confirm of waiting) confirm();
    } catch (error) {
      log(`not saved (${error.message})`, documentName);
      // The clients connect again and send their edits once more.
      for (const { webSocket } of document.getConnections()) webSocket.close(1011, "not saved");
    }
  },
  async onDisconnect({ documentName, clientsCount }) {
    if (!clientsCount) log("idle", documentName);
  },
  async afterUnloadDocument({ documentName }) {
    log("closed", documentName);
  },
}).listen();
