/** The TypeScript SDK of parti. `parti/testing` has the sandbox for unit tests. */

export type { Caller, CallOptions } from "./caller.js";
export { call, Client, type Reply, type SendOptions, type Target } from "./client.js";
export { entity, remote } from "./entity.js";
export type { Calls, Context, Definition, Kind, Reminder, Shared, Tells, Turn } from "./entity.js";
export { EntityError, type Executed, LockLost, PartiError } from "./errors.js";
export type { Holder, Lock, LockOptions } from "./locks.js";
export type { Schema } from "./schema.js";
export { handler, serve } from "./server.js";
export type * from "./store.js";
export type { RequestOptions } from "./transport.js";
export type { Bytes } from "./values.js";
