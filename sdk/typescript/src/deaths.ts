/** Carries a worker's death to a stream's next request, so that the sidecar stops at the second. */

import { PartiError } from "./errors.js";

/** The error of a stream with which a worker has died. */
export class WorkerDied extends PartiError {
  /** The sidecar's time of that death. */
  atMs = 0;
}

/** Returns the header that tells the sidecar of the death that this error reports, if any. */
export function deathHeader(error: unknown): Record<string, string> | undefined {
  return error instanceof WorkerDied ? { "parti-worker-died-ms": String(error.atMs) } : undefined;
}
