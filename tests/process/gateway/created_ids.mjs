// Stock servers that create ids: tus with shared storage, and MCP with and without sessions.
// Usage: node created_ids.mjs FOLDER_OF_UPLOADS
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";

import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import { FileStore } from "@tus/file-store";
import { Server } from "@tus/server";

const datastore = new FileStore({ directory: process.argv[2] });
const tus = new Server({ path: "/files", relativeLocation: true, datastore });
const sessions = new Map();

async function newTransport(sessionIdGenerator) {
  const server = new McpServer({ name: "members", version: "1" });
  const content = [{ type: "text", text: process.env.PARTI_MEMBER }];
  server.registerTool("member", {}, () => ({ content }));
  const transport = new StreamableHTTPServerTransport({
    sessionIdGenerator,
    enableJsonResponse: true,
    onsessioninitialized: (id) => sessions.set(id, transport),
  });
  await server.connect(transport);
  return transport;
}

createServer(async (request, response) => {
  const id = request.headers["mcp-session-id"];
  response.setHeader("Member", process.env.PARTI_MEMBER);
  if (request.url.startsWith("/files")) return tus.handle(request, response);
  if (id && !sessions.has(id)) return response.writeHead(404).end();
  const generator = { "/sessions": randomUUID, "/tools": () => request.headers["parti-key"] }[request.url];
  await (sessions.get(id) ?? (await newTransport(generator))).handleRequest(request, response);
}).listen(Number(process.env.PORT), "127.0.0.1");
