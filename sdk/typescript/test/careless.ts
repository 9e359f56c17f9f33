// An application whose methods leave errors uncaught. It prints its port.

import type { AddressInfo } from "node:net";
import { entity, serve } from "../src/index.js";

const never = () => new Promise(() => undefined);
function raise(): never {
  throw new Error("careless");
}

const Careless = entity("Careless", {
  state: {},
  turns: {
    rejects: () => void Promise.reject(new Error("careless")),
    rejectsLater: () => (void new Promise(setImmediate).then(raise), never()),
    throwsInTimer: () => (setTimeout(raise, 1), never()),
    throwsAfterItsEnd: () => void setTimeout(raise, 300),
    works: () => new Promise((resolve) => setTimeout(resolve, 50, "fine")),
  },
});

console.log(((await serve(Careless)).address() as AddressInfo).port);
process.stdin.on("data", () => void Promise.reject(new Error("outside of any method")));
