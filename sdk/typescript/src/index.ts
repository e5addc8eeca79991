export { Client } from "./client.js";
export { NotExecutedError, OutcomeUnknownError, RejectedError, WritError } from "./errors.js";
export type { Json } from "./json.js";
export * from "./types.js";
