"""The hooks of examples/docs, called directly and with a store that counts saves."""

import json
import subprocess

import pytest

from tests.programs import program

pytestmark = pytest.mark.external

TWO_EDITS_AND_TWO_CALLS_TO_STORE = """
import { Connection, Document, IncomingMessage, MessageType } from "@hocuspocus/server";
import { OutgoingMessage, Server } from "@hocuspocus/server";
import * as Y from "yjs";

let [hooks, saves] = [null, 0];
Server.prototype.listen = function () { hooks = this.configuration; };
globalThis.fetch = async (_, { body }) => {
  saves += JSON.parse(body).otherwise[1].op === "put";
  return Response.json({ results: [{}, { value: "" }] });
};
await import("./server.mjs");

const [client, document] = [new Y.Doc(), new Document("notes")];
let confirmed = 0;
function send(bytes) {
  const message = new IncomingMessage(bytes);
  message.readVarString();
  if (message.readVarUint() === MessageType.SyncStatus) confirmed += message.readVarUint();
}
const isReader = process.argv[1] === "reader";
const connection = new Connection({ send }, null, document, "socket", {}, isReader);
const payload = {
  document,
  documentName: "notes",
  requestHeaders: new Headers({ "parti-epoch": "1" }),
  instance: { storeDocumentHooks() {} },
  connection,
};
await hooks.onLoadDocument(payload);
connection.beforeHandleMessage(() => hooks.beforeHandleMessage(payload));
for (const text of ["lo", "hel"]) {
  client.getText().insert(0, text);
  const message = new OutgoingMessage("notes").createSyncMessage();
  connection.handleMessage(message.writeUpdate(Y.encodeStateAsUpdate(client)).toUint8Array());
}
await connection.waitForPendingMessages();
const unsaved = [document.getText().toString(), confirmed];
await hooks.onStoreDocument(payload);
await hooks.onStoreDocument(payload);
console.log(JSON.stringify([...unsaved, saves, confirmed]));
process.exit(0);
"""


@pytest.mark.parametrize(("role", "text", "saves"), [("writer", "hello", 1), ("reader", "", 0)])
def test_edits_apply_at_once_and_are_confirmed_after_one_save(role, text, saves):
    command = ["node", "--input-type=module", "--eval", TWO_EDITS_AND_TWO_CALLS_TO_STORE, role]
    printed = subprocess.check_output(command, cwd=program("example-docs"), timeout=60)
    assert json.loads(printed.splitlines()[-1]) == [text, 0, saves, 2 * saves]
