/** Checks a command or query before its handler runs. */
import { invalidField, needsValidation, unmarshal } from "./codec.js";
import { type Context, Invalid } from "./context.js";
import type { Message } from "./schema.js";

interface Verdict {
  readonly issues?: readonly { readonly message: string; readonly path?: readonly (PropertyKey | { readonly key: unknown })[] | undefined }[] | undefined;
}

/** A schema of zod, valibot or another library that implements Standard Schema. */
export interface StandardSchema {
  readonly "~standard": { readonly validate: (value: unknown) => Verdict | PromiseLike<Verdict> };
}

const asynchronous = ({ name }: Message<object>) => new TypeError(`the schema of ${name} is asynchronous, or has thrown an error: use only synchronous checks`);

/** Returns a function that decodes a client's message, and throws Invalid for a missing or bad value. */
export function validating<M extends object>(type: Message<M>, schema?: StandardSchema): (data: Uint8Array, c: Context) => M {
  if (schema !== undefined && typeof schema?.["~standard"]?.validate !== "function") {
    throw new TypeError(`the schema of ${type.name} is not a Standard Schema: give one of zod 3.24, valibot 1 or later`);
  }
  if ((schema as { async?: unknown } | undefined)?.async === true) throw asynchronous(type); // only valibot says so in advance
  let checked: boolean | undefined; // it is computed late, because a nested message may not be declared yet
  return (data, c) => {
    const invalid = (checked ??= needsValidation(type)) && !c.due && invalidField(type, data);
    if (invalid) throw new Invalid(...invalid);
    if (schema && !c.due) check(type, schema, data);
    return unmarshal(type, data);
  };
}

/** Runs a schema on a copy. A client may have parsed the value already, so its transforms would apply twice. */
function check(type: Message<object>, schema: StandardSchema, data: Uint8Array): void {
  const verdict = schema["~standard"].validate(withoutAbsent(unmarshal(type, data)));
  if ("then" in verdict) {
    verdict.then(undefined, () => undefined); // an unhandled rejection would end the process
    throw asynchronous(type);
  }
  if (!verdict.issues) return;
  const [first] = verdict.issues;
  const path = Array.from(first?.path ?? [], (part) => String(typeof part === "object" ? part.key : part));
  throw new Invalid(path.join(".") || type.name, first?.message || "is not valid");
}

/** Removes the properties that are undefined, because some schemas tell those from absent ones. */
function withoutAbsent(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutAbsent);
  if (value instanceof Map) return new Map([...value].map(([key, item]) => [key, withoutAbsent(item)]));
  if (typeof value !== "object" || value === null || value instanceof Date || value instanceof Uint8Array) return value;
  const present = Object.entries(value).filter(([, item]) => item !== undefined);
  return Object.fromEntries(present.map(([name, item]) => [name, withoutAbsent(item)]));
}
