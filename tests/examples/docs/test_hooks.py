"""The hooks of examples/docs, called directly and with a store that counts saves."""

import json
import subprocess

import pytest

from tests.programs import program

pytestmark = pytest.mark.external

ONE_EDIT_AND_TWO_CALLS_TO_STORE = """
import { Document, OutgoingMessage, Server } from "@hocuspocus/server";
import * as Y from "yjs";

let [hooks, saves] = [null, 0];
Server.prototype.listen = function () { hooks = this.configuration; };
globalThis.fetch = async (_, { body }) => {
  saves += JSON.parse(body).otherwise[1].op === "put";
  return Response.json({ results: [{}, { value: "" }] });
};
await import("./server.mjs");

const [client, document] = [new Y.Doc(), new Document("notes")];
client.getText().insert(0, "hello");
const message = new OutgoingMessage("notes").createSyncMessage();
const payload = {
  document,
  documentName: "notes",
  requestHeaders: { "parti-epoch": "1" },
  instance: { storeDocumentHooks() {} },
  connection: { readOnly: process.argv[1] === "reader" },
  update: message.writeUpdate(Y.encodeStateAsUpdate(client)).toUint8Array(),
};
await hooks.onLoadDocument(payload);
const confirmed = hooks.beforeHandleMessage(payload);
await hooks.onStoreDocument(payload);
await hooks.onStoreDocument(payload);
await confirmed;
console.log(JSON.stringify([document.getText().toString(), saves]));
process.exit(0);
"""


@pytest.mark.parametrize(("role", "text", "saves"), [("writer", "hello", 1), ("reader", "", 0)])
def test_an_edit_is_applied_and_saved_once_unless_its_client_is_read_only(role, text, saves):
    command = ["node", "--input-type=module", "--eval", ONE_EDIT_AND_TWO_CALLS_TO_STORE, role]
    printed = subprocess.check_output(command, cwd=program("example-docs"), timeout=60)
    assert json.loads(printed.splitlines()[-1]) == [text, saves]
