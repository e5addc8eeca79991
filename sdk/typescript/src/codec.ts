/** Converts messages to and from the protobuf wire format. Unknown fields survive the round trip. */
import { type JsonField, type Original, type Purpose, type Use, handedOver, step } from "./jsonfield.js";
import type { Source } from "./jsonmerge.js";
import { append } from "./jsonpairs.js";
import { JsonError } from "./jsontext.js";
import { namedKeys } from "./marks.js";
import { Field, type Given, Message, type ValueType, jsonOf, textOf, zero } from "./schema.js";
import { readText, textProblem } from "./text.js";
import { fieldOf, isBytes, isDate, isMap } from "./values.js";

const MAX_DEPTH = 100;
const VARINT = 0, FIXED64 = 1, LENGTH = 2, FIXED32 = 5;

// The key of a value's unknown fields. A spread copies it, also into a value of another message, so the fields are
// stored with the name of the message that they belong to. JSON leaves it out.
const UNKNOWN = Symbol.for("writ.unknownFields");
// The key of the stored texts of a value's JSON fields.
const ORIGINALS = Symbol.for("writ.originalTexts");
type Values = Record<string, unknown> & { [UNKNOWN]?: { of: string; data: Uint8Array }; [ORIGINALS]?: Map<JsonField, Original> };

function unknownFields(type: Message<object>, values: Values): Uint8Array | undefined {
  const unknown = values[UNKNOWN];
  return unknown?.of === type.name ? unknown.data : undefined;
}

/** Returns a variant's value, or undefined if the union holds another. */
export function variantValue(type: Message<object>, union: string, variant: string, given: unknown): unknown {
  const { case: name, value } = (given ?? {}) as { case?: string; value?: unknown };
  if (value === undefined || ![...type.fields.values()].some(([own, { traits }]) => own === union && traits.variant === name)) {
    throw new TypeError(`it is not a variant of the union: write { case: "${variant}", value: … }`);
  }
  return name === variant ? value : undefined;
}

/** Returns the path and the problem of a field that an encoded command or query lacks, or whose value does not fit. */
export function invalidField(type: Message<object>, data: Uint8Array): [string, string] | undefined {
  const given = new Set<string>();
  for (const reader = new Reader(data); reader.more(); ) {
    const [number, wire] = reader.tag();
    const raw = reader.raw(wire), [name = "", field] = type.fields.get(number) ?? [];
    if (field && typeof raw !== "bigint") {
      const text = textOf(field.type);
      const inner = field.key ? new Message("map.Entry", { value: new Field(2, field.type, "optional") }) : field.type.name === "message" && field.type.of();
      const found = inner && invalidField(inner, raw), problem = !inner && text && textProblem(text, decoder.decode(raw));
      if (found) return [`${name}.${found[0]}`, found[1]];
      if (problem) return [name, problem];
      if ((text || jsonOf(field.type)) && raw.length === 0 && !text?.members?.has("")) continue;
    }
    given.add(name);
  }
  const missing = [...type.fields.values()].find(([name, { traits }]) => traits.required && !given.has(name));
  return missing && [missing[0], "is required"];
}

/** Reports whether a message, or one within it, has a field that invalidField checks. */
export function needsValidation(root: Message<object>): boolean {
  const types = new Set([root]);
  for (const { fields } of types) {
    for (const [, { type, traits }] of fields.values()) {
      if (traits.required || textOf(type)) return true;
      if (type.name === "message") types.add(type.of());
    }
  }
  return false;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const scratch = new DataView(new ArrayBuffer(8));
const scratchBytes = new Uint8Array(scratch.buffer);

function wireOf({ name }: ValueType): number {
  switch (name) {
    case "string": case "bytes": case "message": case "timestamp": return LENGTH;
    case "double": case "fixed64": case "sfixed64": return FIXED64;
    case "float": case "fixed32": case "sfixed32": return FIXED32;
    default: return VARINT;
  }
}

/** Reduces an integer to the range of a protobuf type. */
function wrap(name: string, value: bigint): bigint {
  const bits = name.endsWith("64") ? 64 : 32;
  return name[0] === "u" || name[0] === "f" ? BigInt.asUintN(bits, value) : BigInt.asIntN(bits, value);
}

const SMALL = 64, ASCII = /^\p{ASCII}*$/u;

class Writer {
  private buffer = new Uint8Array(SMALL);
  private size = 0;

  bytes(): Uint8Array {
    // V8 keeps up to 64 bytes on its heap, and would have to move them out for a subarray.
    return this.buffer.length > SMALL ? this.buffer.subarray(0, this.size) : this.buffer.slice(0, this.size);
  }

  /** Writes a string with its length. A short one in ASCII needs no encoder, which allocates outside the heap. */
  text(value: string): void {
    if (value.length > SMALL || !ASCII.test(value)) return this.delimited(encoder.encode(value));
    this.reserve(1 + value.length);
    this.buffer[this.size++] = value.length;
    for (let i = 0; i < value.length; i++) this.buffer[this.size++] = value.charCodeAt(i);
  }

  raw(data: Uint8Array): void {
    this.reserve(data.length);
    this.buffer.set(data, this.size);
    this.size += data.length;
  }

  delimited(data: Uint8Array): void {
    this.varint(data.length);
    this.raw(data);
  }

  varint(value: number | bigint): void {
    this.reserve(10);
    if (value < 0 || value > Number.MAX_SAFE_INTEGER) {
      for (value = BigInt.asUintN(64, BigInt(value)); value > 0x7f; value >>= 7n) this.buffer[this.size++] = Number(BigInt.asUintN(7, value)) | 0x80;
    }
    let rest = Number(value);
    for (; rest > 0x7f; rest = Math.floor(rest / 128)) this.buffer[this.size++] = rest % 128 | 0x80;
    this.buffer[this.size++] = rest;
  }

  private reserve(more: number): void {
    if (this.size + more <= this.buffer.length) return;
    const larger = new Uint8Array(2 * (this.size + more));
    larger.set(this.bytes());
    this.buffer = larger;
  }
}

/** Encodes a message. A value that does not fit its field throws a TypeError, which names the field. */
export function marshal<T extends object>(type: Message<T>, message: Given<T>, depth = 0): Uint8Array {
  return encode(type, message, depth, "any");
}

/** Is like marshal, and tells the JSON fields what is written. */
export function marshalFor<T extends object>(purpose: Purpose, type: Message<T>, message: Given<T>): Uint8Array {
  return encode(type, message, 0, purpose);
}

/** Returns what a handler has returned as its reply, which may be nothing if the message has no fields. */
export function returnedAs<T extends object>(type: Message<T>, value: unknown): Given<T> {
  if (value === undefined && type.names.size > 0) throw new TypeError(`the handler returned nothing: return a ${type.name}, or declare Empty as its reply`);
  return (value ?? (type.names.size > 0 ? value : {})) as Given<T>;
}

/** Is like marshal for a client's command or query, whose JSON fields the worker judges. */
export function marshalInput<T extends object>(type: Message<T>, message: Given<T>): Uint8Array {
  return marshalFor("input", type, message);
}

/** Encodes a key as the entry of a map has it. */
export function encodeKey(type: ValueType, key: unknown): Uint8Array {
  const out = new Writer();
  put(out, 1, type, key, 0, "any");
  return out.bytes();
}

/** Returns the stored text from which a message's JSON field was read, if it differs from that of the value. */
export const ownOriginal = (message: object, json: JsonField) => (message as Values)[ORIGINALS]?.get(json);

function sourceOf(message: object, field: string): Source {
  return namedKeys(message).has(field) ? "replace" : step.readings?.received.has(message) ? "message" : "handler";
}

function encode(type: Message<object>, message: object, depth: number, purpose: Purpose): Uint8Array {
  if (depth > MAX_DEPTH) throw new TypeError(`the message is nested more than ${MAX_DEPTH} deep`);
  if (typeof message !== "object" || message === null || message instanceof Promise) throw new TypeError(`${String(message)} is not a ${type.name}`);
  const stray = Object.keys(message).find((name) => !type.names.has(name));
  if (stray !== undefined) throw new TypeError(`${type.name} has no field ${stray}`);
  const values = message as Values;
  const out = new Writer(), unknown = unknownFields(type, values);
  // The last variant of a union wins, so one that only a newer version knows must come first.
  const unknownFirst = unknown && [...type.fields.values()].some(([, { traits }]) => traits.variant);
  if (unknownFirst) out.raw(unknown);
  for (const [name, field] of type.fields.values()) {
    try {
      const given = fieldOf(values, name);
      if (given === undefined && field.traits.given && purpose === "result") throw new TypeError("the reply lacks this enum: return it, or declare its default");
      if (given === undefined) continue;
      const value = field.traits.variant ? variantValue(type, name, field.traits.variant, given) : given;
      const json = jsonOf(field.type);
      const text = json?.write(value, ownOriginal(message, json), step.replaced?.get(message)?.get(json), purpose, () => `${type.name}.${name}`, sourceOf(message, name));
      if (json) put(out, field.number, field.type, text, depth, purpose);
      else if (value !== undefined) putField(out, field, value, depth, purpose);
    } catch (error) {
      if (error instanceof JsonError) throw depth > 0 ? error.within(name) : error.within(type.name, name);
      throw new TypeError(`${type.name}.${name}: ${error instanceof Error ? error.message : String(error)}`);
    }
  }
  if (unknown && !unknownFirst) out.raw(unknown);
  return out.bytes();
}

function putField(out: Writer, { number, type, shape, key }: Field<unknown>, value: unknown, depth: number, purpose: Purpose): void {
  if (shape === "plain" || shape === "optional") {
    const empty = type.name === "bytes" ? isBytes(value) && value.length === 0
      : type.name === "float" || type.name === "double" ? Object.is(value, 0) : value === zero(type) || (type.name === "enum" && value === 0);
    // A member is always written, so that its value does not depend on the default.
    if (shape === "optional" || !empty || textOf(type)?.members) put(out, number, type, value, depth, purpose);
  } else if (key) {
    if (!isMap(value)) throw new TypeError("it is not a Map");
    if (Object.keys(value).length > 0) throw new TypeError("a Map does not store properties: write map.set(key, value)");
    for (const [k, v] of [...value].sort((a, b) => (a[0] < b[0] ? -1 : 1))) {
      const entry = new Writer();
      put(entry, 1, key, k, depth, purpose);
      put(entry, 2, type, v, depth, purpose);
      out.varint(number * 8 + LENGTH);
      out.delimited(entry.bytes());
    }
  } else if (!Array.isArray(value)) {
    throw new TypeError("it is not an array");
  } else if (wireOf(type) === LENGTH) {
    for (const item of value as unknown[]) put(out, number, type, item, depth, purpose);
  } else if (value.length > 0) {
    const packed = new Writer();
    for (const item of value as unknown[]) putValue(packed, type, item, depth, purpose);
    out.varint(number * 8 + LENGTH);
    out.delimited(packed.bytes());
  }
}

function put(out: Writer, number: number, type: ValueType, value: unknown, depth: number, purpose: Purpose): void {
  out.varint(number * 8 + wireOf(type));
  putValue(out, type, value, depth, purpose);
}

function putValue(out: Writer, type: ValueType, value: unknown, depth: number, purpose: Purpose): void {
  const { name } = type;
  if (type.name === "message") {
    out.delimited(encode(type.of(), value as object, depth + 1, purpose));
  } else if (type.name === "enum") {
    const number = typeof value === "string" ? type.of.numbers.get(value) : value;
    if (typeof number !== "number" || number !== (number | 0)) throw new TypeError(`${String(value)} is not a member of ${type.of.name}`);
    out.varint(number);
  } else if (name === "string" && typeof value === "string") {
    if (!value.isWellFormed()) throw new TypeError("it has half of a surrogate pair, which UTF-8 cannot store");
    readText(type.text, value); // it throws for a value that could not be read back
    out.text(value);
  } else if (name === "bytes" && isBytes(value)) {
    out.delimited(value);
  } else if (name === "bool" && typeof value === "boolean") {
    out.varint(Number(value));
  } else if (name === "timestamp" && isDate(value) && value.getUTCFullYear() >= 1 && value.getUTCFullYear() <= 9999) {
    const seconds = Math.floor(value.getTime() / 1000), nanos = (value.getTime() - seconds * 1000) * 1e6;
    const stamp = new Writer();
    if (seconds) put(stamp, 1, { name: "int64" }, seconds, depth, purpose);
    if (nanos) put(stamp, 2, { name: "int32" }, nanos, depth, purpose);
    out.delimited(stamp.bytes());
  } else if ((name === "double" || name === "float") && typeof value === "number") {
    if (name === "float" && Number.isFinite(value) && !Number.isFinite(Math.fround(value))) throw new TypeError(`${value} is outside the range of float`);
    scratch[name === "float" ? "setFloat32" : "setFloat64"](0, value, true);
    out.raw(scratchBytes.subarray(0, name === "float" ? 4 : 8));
  } else if (/32|64/.test(name) && (type.exact ? typeof value === "bigint" : Number.isSafeInteger(value))) {
    const exact = BigInt(value as number | bigint);
    if (wrap(name, exact) !== exact) throw new TypeError(`${exact} is outside the range of ${name}`);
    if (wireOf(type) === VARINT) {
      out.varint(name[0] !== "s" ? exact : exact < 0n ? ~(exact << 1n) : exact << 1n);
    } else {
      scratch.setBigInt64(0, exact, true);
      out.raw(scratchBytes.subarray(0, wireOf(type) === FIXED32 ? 4 : 8));
    }
  } else {
    throw new TypeError(`the ${typeof value} ${String(value).slice(0, 40)} does not fit ${type.exact ? "a bigint" : name}`);
  }
}

class Reader {
  at = 0;

  constructor(readonly data: Uint8Array) {}

  more(): boolean {
    return this.at < this.data.length;
  }

  /** Reads a field's number and wire type. */
  tag(): [number, number] {
    const tag = this.number();
    if (tag < 8 || tag >= 2 ** 32) throw new RangeError("the message has an invalid field number");
    return [tag >>> 3, tag & 7];
  }

  raw(wire: number): bigint | Uint8Array {
    if (wire === VARINT) return this.varint();
    if (wire !== LENGTH && wire !== FIXED32 && wire !== FIXED64) throw new RangeError(`the message has the unsupported wire type ${wire}`);
    const size = wire === LENGTH ? this.number() : wire === FIXED32 ? 4 : 8;
    if (this.at + size > this.data.length) throw new RangeError("the message is truncated");
    return this.data.subarray(this.at, (this.at += size));
  }

  /** Reads a tag or a length. Most have one byte, and need no bigint, which is slow. */
  private number(): number {
    const first = this.data[this.at];
    if (first === undefined || first > 0x7f) return Number(this.varint());
    this.at++;
    return first;
  }

  private varint(): bigint {
    for (let value = 0n, shift = 0; shift < 70; shift += 7) {
      const byte = this.data[this.at++];
      if (byte === undefined || (shift === 63 && byte > 1)) break;
      value |= BigInt(byte & 0x7f) << BigInt(shift);
      if (byte < 0x80) return value;
    }
    throw new RangeError("the message has a truncated or oversized number");
  }
}

/** Decodes a message. Malformed data throws a RangeError or a TypeError. */
export function unmarshal<T extends object>(type: Message<T>, data: Uint8Array): T {
  return decodeFor("stored", type, data);
}

/** Is like unmarshal for a message to a handler, whose JSON fields keep only what their schemas return. */
export function received<T extends object>(type: Message<T>, data: Uint8Array): T {
  return handedOver(decodeFor("received", type, data));
}

export function decodeFor<T extends object>(use: Use, type: Message<T>, data: Uint8Array): T {
  try {
    return merge(type, type.create() as Values, data, 0, use) as T;
  } catch (error) {
    throw error instanceof JsonError && use !== "input" ? new JsonError([type.name, ...error.path], `cannot be read: ${error.problem}`) : error;
  }
}

/** Sets a JSON field from its text. */
export function readJson(message: object, name: string, { type, traits }: Field<unknown>, text: string, use: Use): void {
  const values = message as Values, json = jsonOf(type) as JsonField, { value, original } = json.read(text, use, traits.required);
  values[name] = value;
  if (!original) return;
  const originals = new Map(values[ORIGINALS]).set(json, original);
  // A spread must copy a text that holds more than its value. Any other must not disturb a test's comparison.
  const enumerable = [...originals.values()].some(({ lostKey, rewritten, rounded }) => lostKey || !rewritten || rounded.length > 0);
  Object.defineProperty(values, ORIGINALS, { value: originals, enumerable, writable: true, configurable: true });
}

/** Returns the values of an encoded message's fields. */
export function byNumber(data: Uint8Array): Map<number, (bigint | Uint8Array)[]> {
  const found = new Map<number, (bigint | Uint8Array)[]>();
  for (const reader = new Reader(data); reader.more(); ) {
    const [number, wire] = reader.tag();
    append(found, number, reader.raw(wire));
  }
  return found;
}

function merge(message: Message<object>, values: Values, data: Uint8Array, depth: number, use: Use): Values {
  if (depth > MAX_DEPTH) throw new RangeError(`the message is nested more than ${MAX_DEPTH} deep`);
  let unknown: Writer | undefined;
  for (const reader = new Reader(data); reader.more(); ) {
    const start = reader.at;
    const [number, wire] = reader.tag();
    const raw = reader.raw(wire);
    const [name = "", field] = message.fields.get(number) ?? [];
    try {
      if (field && mergeField(values, name, field, wire, raw, depth, use)) continue;
    } catch (error) {
      throw error instanceof JsonError ? error.within(name) : error;
    }
    if (!unknown) (unknown = new Writer()).raw(unknownFields(message, values) ?? new Uint8Array());
    unknown.raw(data.subarray(start, reader.at));
  }
  if (unknown) values[UNKNOWN] = { of: message.name, data: unknown.bytes() };
  return values;
}

/** Adds one occurrence of a field to a message. It returns false if the wire type does not fit the field. */
function mergeField(values: Values, name: string, field: Field<unknown>, wire: number, raw: bigint | Uint8Array, depth: number, use: Use): boolean {
  if (jsonOf(field.type) && wire === LENGTH) {
    readJson(values, name, field, decoder.decode(raw as Uint8Array), use);
  } else if (field.key && wire === LENGTH) {
    let key = zero(field.key), item = zero(field.type);
    for (const entry = new Reader(raw as Uint8Array); entry.more(); ) {
      const [part, partWire] = entry.tag();
      const partRaw = entry.raw(partWire);
      if (part === 1 && partWire === wireOf(field.key)) key = valueOf(field.key, partRaw, undefined, depth, use);
      if (part === 2 && partWire === wireOf(field.type)) item = valueOf(field.type, partRaw, item, depth, use);
    }
    (values[name] as Map<unknown, unknown>).set(key, item);
  } else if (field.traits.variant && wire === wireOf(field.type)) {
    const earlier = values[name] as { case: string; value: unknown } | undefined;
    values[name] = { case: field.traits.variant, value: valueOf(field.type, raw, earlier?.case === field.traits.variant ? earlier.value : undefined, depth, use) };
  } else if (!field.key && wire === wireOf(field.type)) {
    if (field.shape === "repeated") (values[name] as unknown[]).push(valueOf(field.type, raw, undefined, depth, use));
    else values[name] = valueOf(field.type, raw, values[name], depth, use);
  } else if (field.shape === "repeated" && wire === LENGTH) {
    for (const packed = new Reader(raw as Uint8Array); packed.more(); ) {
      (values[name] as unknown[]).push(valueOf(field.type, packed.raw(wireOf(field.type)), undefined, depth, use));
    }
  } else {
    return false;
  }
  return true;
}

/** Converts one value. A message that occurs twice is merged into the earlier one. */
function valueOf(type: ValueType, raw: bigint | Uint8Array, earlier: unknown, depth: number, use: Use): unknown {
  if (type.name === "message") return merge(type.of(), (earlier ?? type.of().create()) as Values, raw as Uint8Array, depth + 1, use);
  if (type.name === "enum") {
    const number = Number(wrap("int32", raw as bigint));
    return type.of.names.get(number) ?? number;
  }
  const { name } = type;
  if (typeof raw !== "bigint") {
    if (name === "string") return readText(type.text, decoder.decode(raw));
    if (name === "bytes") return new Uint8Array(raw);
    if (name === "timestamp") return dateOf(raw);
    scratchBytes.set(raw);
    if (name === "float" || name === "double") return scratch[name === "float" ? "getFloat32" : "getFloat64"](0, true);
    raw = scratch.getBigUint64(0, true);
  } else if (name === "bool") {
    return raw !== 0n;
  } else if (name[0] === "s") {
    raw = BigInt.asUintN(name === "sint32" ? 32 : 64, raw);
    raw = (raw >> 1n) ^ -(raw & 1n);
  }
  const exact = wrap(name, raw);
  if (type.exact) return exact;
  if (!Number.isSafeInteger(Number(exact))) throw new RangeError(`a number cannot hold ${exact} exactly: declare the field with bigint()`);
  return Number(exact);
}

function dateOf(data: Uint8Array): Date {
  const parts = new Map<number, number>();
  for (const reader = new Reader(data); reader.more(); ) {
    const [number, wire] = reader.tag();
    const raw = reader.raw(wire);
    if (typeof raw === "bigint") parts.set(number, Number(wrap("int64", raw)));
  }
  const date = new Date((parts.get(1) ?? 0) * 1000 + Math.floor((parts.get(2) ?? 0) / 1e6));
  if (!(date.getUTCFullYear() >= 1 && date.getUTCFullYear() <= 9999)) throw new RangeError("a timestamp is outside the years 1 to 9999");
  return date;
}
