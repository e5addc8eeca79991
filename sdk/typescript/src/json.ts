/** A JSON value. In a message from Writ, a 64-bit integer is a string; BigInt() converts it. */
export type Json = null | boolean | number | string | Json[] | JsonObject;

export interface JsonObject {
  [name: string]: Json | undefined;
}

/** Encodes the fields of a message. It refuses values that JSON.stringify would silently change. */
export function encode(fields: object): string {
  return JSON.stringify(fields, function (this: Record<string, unknown>, name: string, value: unknown) {
    const original = this[name]; // before its toJSON method ran
    if (typeof original === "bigint") return original.toString();
    if (original instanceof Uint8Array) return btoa(Array.from(original, (b) => String.fromCharCode(b)).join(""));
    if (original instanceof Date) return original.toISOString();
    if (original instanceof Map) return Object.fromEntries(original);
    if (original instanceof Set) return [...original];
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw new RangeError(`field ${name} is ${value}: give a finite number`);
    }
    if (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
      throw new RangeError(`field ${name} is too large for a number to hold exactly: give a bigint or a string`);
    }
    return value;
  });
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Parses a JSON object, and returns undefined for any other text. */
export function parseObject(text: string): JsonObject | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return isObject(value) ? value : undefined;
  } catch {
    return undefined;
  }
}
