// Node with its default settings. It saves a conversation after the end of its event stream.
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

createServer(async (request, response) => {
  const conversation = await text(request);
  response.writeHead(200, { "Content-Type": "text/event-stream" });
  response.write("data: a\n\n");
  response.end();
  await setTimeout(50);
  if (conversation) writeFileSync(join(process.argv[2], conversation), "");
}).listen(Number(process.env.PORT), "127.0.0.1");
