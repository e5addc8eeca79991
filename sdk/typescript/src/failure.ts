/** Describes what user code has thrown. */
import { orUndefined } from "./values.js";

const MAX_CAUSES = 8;

/** Returns the result of user code that has thrown. otherwise describes a value that has no message. */
export function failure(error: unknown, otherwise: string): { error: string; stack: string } {
  const causes = causesOf(error).map((cause) => describe(cause).slice(0, 500)).filter(Boolean);
  const summary = ((typeof error === "object" && describe(error)) || otherwise).slice(0, causes.length > 0 ? 2000 : 4096);
  const message = textOf(error, "message");
  const frames = textOf(error, "stack").replace(message, () => message.slice(0, 2000)); // keep room for the frames
  const stack = frames && [frames.slice(0, causes.length > 0 ? 6000 : 8000), ...causes].join("\nCaused by: ");
  return { error: [summary, ...causes].join("; caused by ").slice(0, 4096), stack: stack.slice(0, 8000) };
}

const propertyOf = (error: unknown, name: string) => orUndefined(() => (error as Record<string, unknown>)[name]);

function textOf(error: unknown, name: string): string {
  const value = propertyOf(error, name);
  return typeof value === "string" || typeof value === "number" ? String(value) : "";
}

/** Returns a thrown value's name, message and code. Its other properties can hold credentials. */
function describe(error: unknown): string {
  if (typeof error === "string") return error;
  const text = [textOf(error, "name"), textOf(error, "message")].filter(Boolean).join(": "), code = textOf(error, "code");
  return text.includes(code) ? text : `${text} (${code})`.trim();
}

/** Returns the causes of an error, and the errors of an AggregateError, nearest first. */
export function causesOf(error: unknown): unknown[] {
  const all = new Set([error]);
  for (const next of all) {
    const errors = propertyOf(next, "errors");
    for (const cause of [propertyOf(next, "cause"), ...(Array.isArray(errors) ? errors : [])]) if (cause && all.size <= MAX_CAUSES) all.add(cause);
  }
  return [...all].slice(1);
}
