/** Compares a message with what its schema has returned, field by field. */
import { decodeFor, invalidField, marshal } from "./codec.js";
import { step } from "./jsonfield.js";
import { type Path, change, partOf } from "./jsontext.js";
import { compare } from "./protocol.js";
import { type Field, Message, jsonOf } from "./schema.js";
import type { Run } from "./schemainput.js";
import { orUndefined, fieldOf, isMap, isPlain } from "./values.js";

export interface Corrections {
  /** The new values. field is the path without indexes and keys. */
  readonly changes: { readonly path: Path; readonly field: string; readonly value: unknown }[];
  /** The places whose results do not fit their declarations. */
  readonly misfits: Path[];
}

/** One place in a message, with its value, the schema's input and the schema's output. */
interface Place extends Run {
  readonly path: Path;
  readonly field: string;
  readonly sent: unknown;
}

/** Returns what a schema has changed. rotate runs it again with one field's lists in another order. */
export function correctionsOf(type: Message<object>, message: object, { input, output }: Run, rotate: (list: string) => Run | undefined): Corrections {
  const comparison = new Comparison(rotate);
  comparison.message(type, { path: [], field: "", sent: message, input, output });
  return comparison;
}

const isObject = (value: unknown): value is object => typeof value === "object" && value !== null;
const get = (value: unknown, key: string | number) => (isMap(value) ? value.get(key) : isObject(value) ? fieldOf(value, String(key)) : undefined);
const keysOf = (value: unknown) => (isMap(value) || Array.isArray(value) ? [...value.keys()] : Object.keys(value ?? {}));

function within({ path, field, sent, input, output }: Place, key: string | number, name = field): Place {
  return { path: [...path, key], field: name, sent: get(sent, key), input: get(input, key), output: get(output, key) };
}

class Comparison implements Corrections {
  readonly changes: Corrections["changes"] = [];
  readonly misfits: Path[] = [];
  private rotated?: Map<string, Run | undefined>;

  constructor(private readonly rotate: (list: string) => Run | undefined) {}

  message(type: Message<object>, at: Place): void {
    const { output } = at;
    if (!isObject(output)) return void this.misfits.push(at.path);
    for (const name of Object.keys(output)) if (!type.names.has(name) && get(output, name) !== undefined) this.misfits.push([...at.path, name]);
    for (const [name, field] of type.fields.values()) {
      const result = fieldOf(output, name), sent = get(at.sent, name), { variant } = field.traits;
      const lacks = result === undefined && !Object.hasOwn(output, name);
      if (lacks || Object.is(result, sent) || (variant && variant !== partOf(sent ?? result, "case"))) continue;
      const place = within(at, name, `${at.field}.${name}`);
      if (!this.elements(field, place)) this.whole(type, name, field, place);
    }
  }

  /** Compares the messages in a field one by one. It returns false if the result's do not correspond to the sent ones. */
  private elements({ type, shape, traits }: Field<unknown>, at: Place): boolean {
    const { sent, output } = at;
    if (!isObject(sent) || !isObject(output)) return false;
    if (shape !== "repeated" && shape !== "map") {
      if (type.name !== "message" || (traits.variant && traits.variant !== get(output, "case"))) return false;
      this.message(type.of(), traits.variant ? within(at, "value") : at);
      return true;
    }
    const keys = keysOf(sent);
    if (keys.length !== keysOf(output).length || keys.some((key) => get(output, key) === undefined)) return false;
    if (type.name !== "message") return keys.every((key) => get(sent, key) === get(output, key));
    const before = this.changes.length;
    for (const key of keys) this.message(type.of(), within(at, key));
    if (shape === "map" || keys.length < 2 || this.changes.length === before || this.keepsOrder(at)) return true;
    this.changes.length = before;
    return false;
  }

  /** Reports whether a schema leaves the elements of a list in their places. Otherwise their fields must not be mixed. */
  private keepsOrder({ path, field, sent, output }: Place): boolean {
    this.rotated ??= new Map();
    if (!this.rotated.has(field)) this.rotated.set(field, this.rotate(field));
    const other = path.reduce(get, this.rotated.get(field)?.output);
    return !Array.isArray(other) || other.every((item, i) => {
      const index = (i + 1) % other.length; // a generated default differs between the runs
      return keysOf(item).every((name) => get(get(sent, index), name) === undefined || !change(get(item, name), get(get(output, index), name)));
    });
  }

  private whole(message: Message<object>, name: string, field: Field<unknown>, { path, field: place, sent, input, output }: Place): void {
    if ((output === null && sent === undefined) || (!change(sent, output) && !change(output, sent))) return;
    const only = withOnly(message, name), encode = (value: unknown) => marshal(only, { [name]: value });
    // A schema for an object can accept a Map without finding anything in it.
    const unread = isMap(input) && !isMap(output) && keysOf(input).some((key) => get(output, key) === undefined);
    const data = unread || dropsFields(field, sent, output) ? undefined : orUndefined(() => encode(declared(only, name, output)));
    if (!data || invalidField(only, data)) return void this.misfits.push(path);
    step.generated ||= sent === undefined; // a default may differ between the two runs of World
    const before = orUndefined(() => encode(sent));
    if (!before || compare(data, before) !== 0) this.changes.push({ path, field: place, value: get(decodeFor("received", only, data), name) });
  }
}

/** Returns a message type that has just one field or union of another. */
function withOnly(message: Message<object>, name: string): Message<object> {
  const fields = new Map([...message.fields].filter(([, [own]]) => own === name));
  return Object.assign(new Message(message.name, {}), { fields, names: new Set([name]) });
}

/** Reports whether a rearranged list or map of messages has lost a field, because the schema does not mention it. */
function dropsFields(field: Field<unknown>, sent: unknown, output: unknown): boolean {
  if (field.type.name !== "message" || (field.shape !== "repeated" && field.shape !== "map")) return false;
  return lacksField(field.type.of(), elementsOf(field, sent), elementsOf(field, output));
}

function lacksField(type: Message<object>, sent: unknown[], output: unknown[]): boolean {
  return sent.length > 0 && output.length > 0 && [...type.fields.values()].some(([name, field]) => {
    const values = (messages: unknown[]) => messages.flatMap((message) => elementsOf(field, get(message, name)));
    if (output.every((message) => get(message, name) === undefined)) return values(sent).some((value) => value || field.shape !== "plain");
    return field.type.name === "message" && lacksField(field.type.of(), values(sent), values(output));
  });
}

/** Returns the values in a field, whichever shape it has. */
export function elementsOf({ shape, traits }: Field<unknown>, value: unknown): unknown[] {
  if (traits.variant) return get(value, "case") === traits.variant ? [get(value, "value")] : [];
  if (shape === "repeated" || shape === "map") return keysOf(value).map((key) => get(value, key));
  return value === undefined || value === null ? [] : [value];
}

/** Converts the nulls and plain objects in a field's result back to absent fields and maps. */
function declared(message: Message<object>, name: string, value: unknown): unknown {
  const own = [...message.fields.values()].filter(([other]) => other === name).map(([, field]) => field);
  const field = own.find(({ traits }) => traits.variant === get(value, "case")) ?? own[0];
  if (!field || jsonOf(field.type)) return value;
  const { type, shape, key, traits } = field;
  if (value === undefined || value === null) return shape === "optional" ? undefined : null; // marshal refuses null
  const element = (item: unknown) => {
    if (type.name !== "message" || !isPlain(item)) return item;
    return Object.fromEntries(Object.entries(item).map(([inner, part]) => [inner, declared(type.of(), inner, part)]));
  };
  if (traits.variant) return { case: get(value, "case"), value: element(get(value, "value")) };
  if (key && (isMap(value) || isPlain(value))) return new Map(keysOf(value).map((k) => [key.name === "string" ? k : Number(k), element(get(value, k))]));
  return Array.isArray(value) ? value.map(element) : element(value);
}

/** Returns a message with changes. It copies what it changes. */
export function corrected<M>(message: M, changes: Corrections["changes"]): M {
  if (changes.length === 0) return message;
  const copies = new Set<unknown>();
  const replace = (part: unknown, [key, ...rest]: Path, value: unknown): unknown => {
    if (key === undefined) return value;
    const copy = copies.has(part) ? part : isMap(part) ? new Map(part) : Array.isArray(part) ? [...part] : { ...(part as object) };
    copies.add(copy);
    const item = replace(get(copy, key), rest, value);
    return isMap(copy) ? copy.set(key, item) : Object.assign(copy as object, { [key]: item });
  };
  return changes.reduce<unknown>((result, { path, value }) => replace(result, path, value), message) as M;
}
