import { readJson, unmarshal } from "./codec.js";
import { JsonError, LONG_INTEGER, isInteger, isRounded, parse, stringify } from "./jsontext.js";
import { type Given, type Message, type ValueType, jsonOf, zero } from "./schema.js";
import { readText } from "./text.js";
import { fieldOf, inheritedGetters, isBytes, isDate, isMap, isSet } from "./values.js";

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
    if (isBytes(original)) return original.toBase64();
    if (isDate(original)) return original.toISOString();
    if (isMap(original)) return Object.fromEntries(original);
    if (isSet(original)) return [...original];
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw new RangeError(`field ${name} is ${value}: give a finite number`);
    }
    if (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
      throw new RangeError(`field ${name} is too large for a number to hold exactly: give a bigint or a string`);
    }
    const getters = isObject(value) ? inheritedGetters(value) : []; // without a declared message, nothing tells which of them are fields
    if (getters.length > 0) throw new TypeError(`the getter ${getters.join(", ")} would not be sent: use a declared command or query, or give the class a toJSON method`);
    return value;
  });
}

/** Copies a message, so that the fields that it inherits become its own, which encode sends. */
export function withGetters(type: Message<object>, message: unknown): unknown {
  if (!isObject(message) || isMap(message) || "toJSON" in message) return message;
  const copy: Record<string, unknown> = { ...message };
  for (const [name, { type: of, key, traits }] of type.fields.values()) {
    const given = fieldOf(message, name), value = given === undefined && traits.given ? zero(of) : given; // as in protobuf
    const convert = (item: unknown) => (of.name === "message" && !traits.variant ? withGetters(of.of(), item) : item);
    if (jsonOf(of) && value !== undefined) {
      copy[name] = parse(jsonOf(of)?.write(value, undefined, undefined, "input", () => `${type.name}.${name}`) ?? "", JSON.rawJSON);
    } else if (key && isObject(value)) {
      const entries: [unknown, unknown][] = isMap(value) ? [...value] : Object.entries(value);
      copy[name] = new Map(entries.map(([k, item]) => [k, convert(item)]));
    } else {
      copy[name] = Array.isArray(value) ? value.map(convert) : convert(value);
    }
  }
  return copy;
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Parses a JSON object, and returns undefined for any other text. An integer that a number would round becomes a bigint. */
export function parseObject(text: string): JsonObject | undefined {
  try {
    const value = parse(text, (digits) => (isInteger(digits) && isRounded(digits) ? BigInt(digits) : Number(digits)), LONG_INTEGER);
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
    if (jsonOf(field.type) && given !== undefined) {
      try {
        readJson(value, name, field, stringify(given), "stored");
      } catch (error) {
        throw error instanceof JsonError ? error.within(name) : error;
      }
    }
    if (given === undefined || given === null || jsonOf(field.type)) continue;
    value[name] = key && isObject(given) ? new Map(Object.entries(given).map(([k, v]) => [decodeValue(key, k), decodeValue(field.type, v)]))
      : Array.isArray(given) ? given.map((item) => decodeValue(field.type, item)) : decodeValue(field.type, given);
    if (variant) value[name] = { case: variant, value: value[name] };
  }
  return type.create(value as Given<T>);
}

function fromBase64(json: Json | undefined): Uint8Array {
  return Uint8Array.fromBase64(String(json));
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
