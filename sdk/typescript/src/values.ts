/** Reads the values that users give for messages, whichever class or realm they come from. */

// A test runner's sandbox has classes of its own, which instanceof does not find in the results of structuredClone.
const hasTag = (value: unknown, tag: string) => typeof value === "object" && Object.prototype.toString.call(value) === `[object ${tag}]`;

export const isDate = (value: unknown): value is Date => value instanceof Date || hasTag(value, "Date");
export const isMap = (value: unknown): value is Map<string | number, unknown> => value instanceof Map || hasTag(value, "Map");
export const isSet = (value: unknown): value is Set<unknown> => value instanceof Set || hasTag(value, "Set");
export const isBytes = (value: unknown): value is Uint8Array => value instanceof Uint8Array || hasTag(value, "Uint8Array");

/** Reports whether a value is a result of JSON.rawJSON, which stands for its text. */
export const isRaw = (value: unknown): value is { readonly rawJSON: string } => JSON.isRawJSON(value);

/** Reports whether a value is an object that belongs to no class. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (!hasTag(value, "Object")) return false;
  const parent: unknown = Object.getPrototypeOf(value);
  return parent === null ? !isRaw(value) : Object.getPrototypeOf(parent) === null;
}

/** Returns the result of a function, or undefined if it throws. */
export function orUndefined<T>(run: () => T): T | undefined {
  try {
    return run();
  } catch {
    return undefined;
  }
}

/**
 * Returns a property, also from a getter or a prototype. A method, or what all objects inherit, is no field. Neither is
 * an inherited null, with which protobuf.js marks an absent field.
 */
export function fieldOf(message: object, name: string): unknown {
  const value = (message as Record<string, unknown>)[name];
  if (value === undefined || Object.hasOwn(message, name)) return value;
  return value === null || typeof value === "function" || name in Object.prototype ? undefined : value;
}

/** Returns the names of the getters that an object inherits from its classes. */
export function inheritedGetters(value: object): string[] {
  const parent = Object.getPrototypeOf(value) as object | null;
  if (!parent || !Object.getPrototypeOf(parent)) return [];
  const names = Object.entries(Object.getOwnPropertyDescriptors(parent)).filter(([, { get }]) => get).map(([name]) => name);
  return [...names, ...inheritedGetters(parent)].filter((name) => !Object.hasOwn(value, name));
}

/** Copies arrays, plain objects, dates and bytes, at any depth. It can note each array and object in a map, by its copy. */
export function copyOf(value: unknown, copies?: Map<unknown, unknown>): unknown {
  if (typeof value !== "object") return value;
  if (!Array.isArray(value) && !isPlain(value)) return isDate(value) ? new Date(value) : isBytes(value) ? value.slice() : value;
  const copy = Array.isArray(value) ? value.map((item) => copyOf(item, copies)) : withCopiedValues(value, copies);
  copies?.set(copy, value);
  return copy;
}

function withCopiedValues(value: Record<string, unknown>, copies?: Map<unknown, unknown>): object {
  const copy = { ...value };
  for (const key of Object.keys(copy)) if (typeof copy[key] === "object") copy[key] = copyOf(copy[key], copies);
  return copy;
}

/** Joins byte arrays. A single one is returned as it is. */
export function concat(parts: Uint8Array[]): Uint8Array {
  if (parts.length === 1) return parts[0] as Uint8Array;
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
