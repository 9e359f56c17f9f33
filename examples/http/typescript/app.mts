import { createServer } from "node:http";

const visits = new Map<string, number>();

createServer((request, response) => {
  const { "parti-epoch": epoch, "parti-key": user } = request.headers;
  const count = (visits.get(`${epoch} ${user}`) ?? 0) + 1; // under another epoch it restarts
  visits.set(`${epoch} ${user}`, count);
  response.end(`visit ${count} of ${user}`);
}).listen(Number(process.env.PORT), "127.0.0.1");
