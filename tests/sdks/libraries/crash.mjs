// Raises one uncaught error, and prints what follows. Usage: RUNTIME THIS ERROR PLACE [WITH...]

import { entity, serve } from "parti";

const [error, place, ...others] = process.argv.slice(2);
const raise = {
  timer: () => setTimeout(() => fail("careless")),
  rejection: () => void Promise.reject(new Error("careless")),
  async: async () => (await new Promise((resolve) => setTimeout(resolve, 1)), fail("careless")),
}[error];

function fail(message) {
  throw new Error(message);
}

async function startSentry() {
  const transport = () => ({ send: async () => ({}), flush: async () => true });
  (await import("@sentry/node")).init({ dsn: "http://key@127.0.0.1:1/1", transport });
}

// As Airbrake and Honeybadger do, it counts the listeners only after it has sent its report.
const reportThenExit = (event) => (error) => {
  console.error(error);
  setTimeout(() => process.listenerCount(event) === 1 && process.exit(1), 50);
};
const ignore = () => console.log("ignored");

const careless = () => (raise(), new Promise((resolve) => setTimeout(resolve, 200, "saved")));
if (others.includes("sentry-first")) await startSentry();
if (others.includes("listener")) process.on("uncaughtException", () => undefined);
if (others.includes("reporter")) {
  const event = error === "timer" ? "uncaughtException" : "unhandledRejection";
  process.on(event, reportThenExit(event));
}
if (others.includes("once")) process.once("unhandledRejection", ignore);
if (others.includes("removed")) process.on("unhandledRejection", ignore);
if (others.includes("forwarder")) {
  process.on("unhandledRejection", (reason) => process.emit("uncaughtException", reason));
}
if (others.includes("capture")) process.setUncaughtExceptionCaptureCallback(() => undefined);
const Cart = entity("Cart", { state: {}, turns: { careless } });
const options = { port: 0, ...(others.includes("no-exit") && { allowExitOnUncaught: false }) };
const server = others.includes("no-parti") || (await serve([Cart], options));
if (others.includes("sentry-last")) await startSentry();
if (others.includes("removed")) process.off("unhandledRejection", ignore);

if (place !== "outside") {
  const line = { n: 1, kind: "Cart", method: "careless", key: "a", args: [], state: null };
  const body = JSON.stringify({ ...line, version: 1, now_ms: 0, timeout_ms: 60_000 });
  const url = `http://127.0.0.1:${server.address().port}/parti/turns`;
  const answer = JSON.parse(await (await fetch(url, { method: "POST", body })).text());
  console.log("answer:", answer.ok ?? answer.failed);
}
if (others.includes("capture")) process.setUncaughtExceptionCaptureCallback(null);
if (place !== "method") raise();
if (others.includes("twice")) raise();
setTimeout(() => (console.log("still running"), process.exit(0)), place === "method" ? 500 : 3000);
