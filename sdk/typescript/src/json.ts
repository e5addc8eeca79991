import { unmarshal } from "./codec.js";
import type { Message, ValueType } from "./schema.js";
import { readText } from "./text.js";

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

/** Converts the JSON of a state or a reply to a value of its declared message. */
export function decode<T extends object>(type: Message<T>, json: Json | undefined): T {
  if (isObject(json) && typeof json["@type"] === "string") return unmarshal(type, fromBase64(json.value ?? "")); // the node has sent protobuf
  const value: Record<string, unknown> = {};
  for (const [name, field] of type.fields.values()) {
    const { key, traits: { variant } } = field;
    const given = isObject(json) ? json[variant ?? name] : undefined;
    if (given === undefined || given === null) continue;
    value[name] = key && isObject(given) ? new Map(Object.entries(given).map(([k, v]) => [decodeValue(key, k), decodeValue(field.type, v)]))
      : Array.isArray(given) ? given.map((item) => decodeValue(field.type, item)) : decodeValue(field.type, given);
    if (variant) value[name] = { case: variant, value: value[name] };
  }
  return type.create(value as Partial<T>);
}

function fromBase64(json: Json | undefined): Uint8Array {
  return Uint8Array.from(atob(String(json)), (c) => c.charCodeAt(0));
}

function decodeValue(type: ValueType, json: Json | undefined): unknown {
  switch (type.name) {
    case "message": return decode(type.of(), json);
    case "enum": case "bool": return json;
    case "string": return type.text ? readText(type.text, String(json)) : json;
    case "bytes": return fromBase64(json);
    case "timestamp": return new Date(String(json));
    case "float": case "double": return Number(json);
    default:
      if (type.exact) return BigInt(String(json));
      if (!Number.isSafeInteger(Number(json))) throw new RangeError(`a number cannot hold ${String(json)} exactly: declare the field with bigint()`);
      return Number(json);
  }
}
